# Checks redis-rb and Rails's cache. main.mjs describes the phases.
require "active_support"
require "active_support/cache"
require "redis"

UNLOCK = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1]) or 0"
# redis-rb resends a command after its timeout, so the timeout must exceed the node's 5 s.
CLIENTS = ARGV.map { |url| Redis.new(url: url, timeout: 20) }
$stdout.sync = true

def expect(actual, expected)
  raise "got #{actual.inspect}, expected #{expected.inspect}" unless expected === actual
end

def check(name)
  yield
  puts "ok redis-rb #{Redis::VERSION}: #{name}"
rescue StandardError => e
  puts "FAILED redis-rb #{Redis::VERSION}: #{name}: #{e.message}"
end

def healthy
  first, second = CLIENTS
  check("cache, lock and transaction") do
    expect first.set("cached", "välue", ex: 600), "OK"
    expect second.mget("cached", "absent").map { |value| value&.b }, ["välue".b, nil]
    expect [first.set("lock", "a", nx: true, ex: 600), second.set("lock", "b", nx: true, ex: 600)], [true, false]
    expect %w[b a].map { |holder| second.eval(UNLOCK, keys: ["lock"], argv: [holder]) }, [0, 1]
    expect first.multi { |multi| 2.times { multi.hincrby("hash", "f", 2) } }, [2, 4]
  end
  check("Rails #{ActiveSupport.version}'s write_multi replaces the old values") do
    caches = ARGV.map { |url| ActiveSupport::Cache.lookup_store(:redis_cache_store, url: url, timeout: 20) }
    keys = Array.new(20) { |i| "rails#{i}" }
    keys.each { |key| caches[0].write(key, "old") }
    caches.product([{}, { expires_in: 600 }]).each_with_index do |(cache, options), round|
      entries = keys.to_h { |key| [key, [key, round]] }
      cache.write_multi(entries, options)
      expect caches[2].read_multi(*keys), entries
    end
  end
end

def failover
  input = Thread.new { $stdin.read }
  acknowledged, failed = Array.new(2) { Array.new(10, 0) }
  rounds_after_kill = 0
  (0..).each do |round|
    10.times do |i|
      CLIENTS[round % 2].incr("count#{i}")
      acknowledged[i] += 1
    rescue Redis::CommandError
      failed[i] += 1
    end
    puts "competing" if round.zero?
    break if !input.alive? && (rounds_after_kill += 1) == 5
  end
  check("each increment applies once") do
    10.times { |i| expect CLIENTS[0].get("count#{i}").to_i, acknowledged[i]..(acknowledged[i] + failed[i]) }
  end
end

send(ENV.fetch("PHASE"))
