import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.data.redis.serializer.RedisSerializer;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.data.redis.RedisSessionRepository;

/** Checks Spring Session and Redisson. main.mjs describes the phases. */
public class FrameworkChecks {
  static final int THREADS_PER_NODE = 3;
  static final int ROUNDS = 10;

  public static void main(String[] urls) throws Exception {
    var repositories = Arrays.stream(urls).map(FrameworkChecks::sessionRepository).toList();
    var isHealthy = System.getenv("PHASE").equals("healthy");
    check(Session.class, "a changed session ID keeps the attributes", () -> {
      var ids = new ArrayList<String>();
      for (int i = 0; i < ROUNDS; i++) ids.add(createSession(repositories.get(0), i));
      if (!isHealthy) {
        System.out.println("competing");
        System.in.readAllBytes();
      }
      for (int i = 0; i < ROUNDS; i++) logIn(repositories.get(i % urls.length), repositories.get(0), ids.get(i), i);
      return null;
    });
    var clients = Arrays.stream(urls).map(FrameworkChecks::redisson).toList();
    check(Redisson.class, "a lock under contention from " + urls.length + " nodes has one holder", () -> contend(clients));
    System.exit(0);
  }

  static void expect(Object actual, Object expected) {
    if (!Objects.equals(actual, expected)) throw new AssertionError("got " + actual + ", expected " + expected);
  }

  static void check(Class<?> library, String name, Callable<?> run) {
    var jar = library.getProtectionDomain().getCodeSource().getLocation().getPath();
    var label = jar.replaceAll(".*/(.*)-([\\d.]*)\\.jar", "$1 $2: ") + name;
    try {
      Executors.newSingleThreadExecutor().submit(run).get(5, TimeUnit.MINUTES);
      System.out.println("ok " + label);
    } catch (Exception error) {
      System.out.println("FAILED " + label + ": " + error);
    }
  }

  static SessionRepository<?> sessionRepository(String url) {
    var factory = new LettuceConnectionFactory(LettuceConnectionFactory.createRedisConfiguration(url));
    factory.afterPropertiesSet();
    var template = new RedisTemplate<String, Object>();
    template.setConnectionFactory(factory);
    template.setKeySerializer(RedisSerializer.string());
    template.setHashKeySerializer(RedisSerializer.string());
    template.afterPropertiesSet();
    return new RedisSessionRepository(template);
  }

  static <S extends Session> String createSession(SessionRepository<S> repository, int cart) {
    var session = repository.createSession();
    session.setAttribute("cart", cart);
    repository.save(session);
    return session.getId();
  }

  /** Changes the session's ID, as Spring Security does at login. */
  static <S extends Session> void logIn(SessionRepository<S> repository, SessionRepository<?> other, String id, int cart) {
    var session = repository.findById(id);
    var newId = session.changeSessionId();
    session.setAttribute("user", "user" + cart);
    repository.save(session);
    expect(other.findById(id), null);
    Session found = other.findById(newId);
    expect(found.getAttribute("cart"), cart);
    expect(found.getAttribute("user"), "user" + cart);
  }

  static RedissonClient redisson(String url) {
    var uri = URI.create(url);
    var config = new Config();
    config.useSingleServer()
        .setAddress("redis://" + uri.getAuthority())
        .setDatabase(Integer.parseInt(uri.getPath().substring(1)))
        .setTimeout(20_000);
    return Redisson.create(config);
  }

  /** Each holder increments a counter by a read and a write, which loses updates without the lock. */
  static Void contend(List<RedissonClient> clients) throws Exception {
    var holders = new AtomicInteger();
    var workers = new ArrayList<Callable<Void>>();
    clients.get(0).getBucket("count").set(0);
    for (var client : clients) {
      for (int thread = 0; thread < THREADS_PER_NODE; thread++) {
        workers.add(() -> {
          var lock = client.getLock("lock");
          var count = client.<Integer>getBucket("count");
          for (int round = 0; round < ROUNDS; round++) {
            // A waiter that missed the message of an unlock would wait for the lease of 30 s.
            expect(lock.tryLock(25, TimeUnit.SECONDS), true);
            expect(holders.incrementAndGet(), 1);
            count.set(count.get() + 1);
            holders.decrementAndGet();
            lock.unlock();
          }
          return null;
        });
      }
    }
    for (var result : Executors.newCachedThreadPool().invokeAll(workers)) result.get();
    expect(clients.get(0).getBucket("count").get(), workers.size() * ROUNDS);
    expect(clients.get(0).getLock("lock").isLocked(), false);
    return null;
  }
}
