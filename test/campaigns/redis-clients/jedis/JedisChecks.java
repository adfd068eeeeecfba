import java.net.URI;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.params.SetParams;

/** Checks Jedis. main.mjs describes the phases. */
public class JedisChecks {
  static final String UNLOCK =
      "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1]) or 0";
  static final int PIPELINED = 300_000;

  public static void main(String[] urls) throws Exception {
    var clients = Arrays.stream(urls).map(url -> new Jedis(URI.create(url), 60_000)).toList();
    if (System.getenv("PHASE").equals("healthy")) healthy(clients);
    else failover(clients);
    System.exit(0);
  }

  static void expect(Object actual, Object expected) {
    if (!Objects.equals(actual, expected)) throw new AssertionError("got " + actual + ", expected " + expected);
  }

  static void check(String name, Runnable run) {
    var jar = Jedis.class.getProtectionDomain().getCodeSource().getLocation().getPath();
    var label = jar.replaceAll(".*/jedis-(.*)\\.jar", "Jedis $1: ") + name;
    try {
      // A socket write has no timeout, so a deadlock would otherwise never end.
      CompletableFuture.runAsync(run).get(5, TimeUnit.MINUTES);
      System.out.println("ok " + label);
    } catch (Exception error) {
      System.out.println("FAILED " + label + ": " + error);
    }
  }

  static void healthy(List<Jedis> clients) {
    var first = clients.get(0);
    var second = clients.get(1);
    check("cache, lock and transaction", () -> {
      expect(first.set("cached", "value", SetParams.setParams().ex(600)), "OK");
      expect(second.mget("cached", "absent"), Arrays.asList("value", null));
      expect(first.set("lock", "a", SetParams.setParams().nx().ex(600)), "OK");
      expect(second.set("lock", "b", SetParams.setParams().nx().ex(600)), null);
      expect(List.of(second.eval(UNLOCK, 1, "lock", "b"), second.eval(UNLOCK, 1, "lock", "a")), List.of(0L, 1L));
      first.watch("hash");
      var transaction = first.multi();
      transaction.hset("hash", "f", "1");
      transaction.hincrBy("hash", "f", 2);
      expect(transaction.exec(), List.of(1L, 3L));
    });
    check("a script loaded through one node runs through the others", () -> {
      var sha1 = first.scriptLoad("return redis.call('incr', KEYS[1]) -- Jedis");
      expect(second.evalsha(sha1, 1, "scripted"), 1L);
      expect(clients.get(2).evalsha(sha1, 1, "scripted"), 2L);
    });
    check("a pipeline of " + PIPELINED + " commands", () -> {
      var value = "x".repeat(200);
      first.set("pipelined", value);
      var pipeline = first.pipelined();
      for (int i = 0; i < PIPELINED; i++) pipeline.get("pipelined");
      var replies = pipeline.syncAndReturnAll();
      expect(replies.size(), PIPELINED);
      for (var reply : replies) expect(reply, value);
    });
  }

  static void failover(List<Jedis> clients) {
    var input = new FutureTask<>(System.in::readAllBytes);
    new Thread(input).start();
    int[] acknowledged = new int[10], failed = new int[10];
    for (int round = 0, roundsAfterKill = 0; roundsAfterKill < 5; round++) {
      for (int i = 0; i < failed.length; i++) {
        try {
          clients.get(round % 2).incr("count" + i);
          acknowledged[i]++;
        } catch (JedisDataException error) {
          failed[i]++;
        }
      }
      if (round == 0) System.out.println("competing");
      if (input.isDone()) roundsAfterKill++;
    }
    check("each increment applies once", () -> {
      for (int i = 0; i < failed.length; i++) {
        int count = Integer.parseInt(clients.get(0).get("count" + i));
        expect(count, Math.max(acknowledged[i], Math.min(count, acknowledged[i] + failed[i])));
      }
    });
  }
}
