<?php
/** Checks phpredis. main.mjs describes the phases. */

const UNLOCK = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1]) or 0";

function connect(string $url): Redis
{
    ['host' => $host, 'port' => $port, 'path' => $path] = parse_url($url);
    $redis = new Redis();
    $redis->connect($host, $port, 5, null, 0, 20);
    $redis->select((int) substr($path, 1));
    return $redis;
}

function expect(mixed $actual, mixed $expected): void
{
    if ($actual !== $expected) {
        throw new Exception('got ' . json_encode($actual) . ', expected ' . json_encode($expected));
    }
}

function expectThrow(callable $call, string $pattern): void
{
    try {
        $result = $call();
    } catch (RedisException $error) {
        expect(preg_match($pattern, $error->getMessage()) ? $pattern : $error->getMessage(), $pattern);
        return;
    }
    throw new Exception('returned ' . json_encode($result) . ' instead of throwing');
}

function check(string $name, callable $run): void
{
    $label = 'phpredis ' . phpversion('redis') . ": $name";
    try {
        $run();
        echo "ok $label\n";
    } catch (Throwable $error) {
        echo "FAILED $label: {$error->getMessage()}\n";
    }
}

function hasInputEnded(): bool
{
    [$readable, $none] = [[STDIN], null];
    return stream_select($readable, $none, $none, 0) === 1;
}

function healthy(array $urls): void
{
    [$first, $second] = array_map('connect', $urls);
    check('cache, lock and transaction', function () use ($first, $second) {
        expect($first->setex('cached', 600, "\xff\0value"), true);
        expect($second->mget(['cached', 'absent']), ["\xff\0value", false]);
        expect($first->set('lock', 'a', ['nx', 'ex' => 600]), true);
        expect($second->set('lock', 'b', ['nx', 'ex' => 600]), false);
        expect([$second->eval(UNLOCK, ['lock', 'b'], 1), $second->eval(UNLOCK, ['lock', 'a'], 1)], [0, 1]);
        expect($first->multi()->hSet('hash', 'f', '1')->hIncrBy('hash', 'f', 2)->exec(), [1, 3]);
    });
    check('MULTI over two keys applies, and over two databases throws', function () use ($urls, $first, $second) {
        expectThrow(fn () => connect($urls[0])->multi()->set('a', '1')->select(0)->set('b', '2')->exec(), '/^CROSSSLOT /');
        expect($second->exists('a', 'b'), 0);
        expect($first->multi()->set('a', '1')->set('b', '2')->exec(), [true, true]);
        expect($second->mget(['a', 'b']), ['1', '2']);
    });
}

function failover(array $urls): void
{
    $clients = array_map('connect', $urls);
    $acknowledged = $failed = array_fill(0, 10, 0);
    for ($round = 0, $roundsAfterKill = 0; $roundsAfterKill < 5; $round++) {
        foreach (array_keys($failed) as $i) {
            try {
                // Node 2 starts its errors with ERR, for which phpredis returns false.
                $clients[$round % 2]->incr("count$i") === false ? $failed[$i]++ : $acknowledged[$i]++;
            } catch (RedisException) {
                $failed[$i]++;
            }
        }
        if ($round === 0) echo "competing\n";
        if (hasInputEnded()) $roundsAfterKill++;
    }
    check('each increment applies once', function () use ($clients, $acknowledged, $failed) {
        foreach ($acknowledged as $i => $least) {
            $count = (int) $clients[0]->get("count$i");
            expect($count, max($least, min($count, $least + $failed[$i])));
        }
    });
}

function outage(array $urls): void
{
    $redis = connect($urls[0]);
    $redis->set('existing', 'value');
    echo "competing\n";
    stream_get_contents(STDIN);
    check('a write without a majority throws', fn () => expectThrow(
        fn () => $redis->rPush('queue', 'job'),
        '/^(CLUSTERDOWN .*applied=no|(?!CLUSTERDOWN).*applied=maybe) /',
    ));
    check('a read without a majority throws', fn () => expectThrow(
        fn () => $redis->get('existing'),
        '/^CLUSTERDOWN .*applied=no /',
    ));
}

getenv('PHASE')(array_slice($argv, 1));
