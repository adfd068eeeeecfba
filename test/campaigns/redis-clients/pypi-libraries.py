"""Checks Redis libraries from PyPI, as npm-libraries.mjs does for those from npm."""
import asyncio
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import version

import cachelib
import django
import flask
import flask_session
import limits
import redis
from channels_redis.pubsub import RedisPubSubChannelLayer
from django.conf import settings

URLS = sys.argv[1:]
KEYS = [f"key{i}" for i in range(10)]
LIMIT = 30
LOCK_SECONDS = 8
killed = threading.Event()
mutex = threading.Lock()
clients = [redis.from_url(URLS[0], protocol=2), redis.from_url(URLS[1], protocol=3)]

BUILT_IN = "django.core.cache.backends.redis.RedisCache"
settings.configure(
    SECRET_KEY="secret",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    CACHES={
        "default": {"BACKEND": BUILT_IN, "LOCATION": URLS[0]},
        "other": {"BACKEND": BUILT_IN, "LOCATION": URLS[1]},
        **{
            f"django-redis{i}": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url, "KEY_PREFIX": "dr"}
            for i, url in enumerate(URLS)
        },
    },
)
django.setup()

from django.core.cache import caches
from django.http import HttpResponse
from django.test import Client
from django.urls import path


def count_visit(session):
    session["visits"] = session.get("visits", 0) + 1
    return str(session["visits"])


urlpatterns = [path("", lambda request: HttpResponse(count_visit(request.session)))]


def in_threads(work, items):
    with ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(work, items))


def check_sessions(ready, visits):
    assert [visit() for visit in visits] == [b"1"] * len(visits)
    ready()
    killed.wait()
    assert [visit() for visit in visits] == [b"2"] * len(visits)


def check_cache(ready, first, second):
    for key in KEYS:
        assert first.add(key, 1, 600) and not second.add(key, 2, 600)
    ready()
    killed.wait()
    assert [second.get(key) for key in KEYS] == [1] * len(KEYS)
    # Only the second node has --redis-split-multi.
    for number, (writer, reader) in enumerate([(first, second), (second, first)]):
        writer.set_many({key: [key, number] for key in KEYS}, 600)
        assert [reader.get(key) for key in KEYS] == [[key, number] for key in KEYS]


def check_lock(ready, new_lock):
    holders = dict.fromkeys(KEYS, 0)
    after_kill = dict.fromkeys(KEYS, 0)

    def work(item):
        node, key = item
        count = 0
        while after_kill[key] < 5:
            lock = new_lock(node, key)
            try:
                if lock.acquire(blocking=False):
                    with mutex:
                        holders[key] += 1
                        assert holders[key] == 1, f"{key} has several holders"
                    time.sleep(0.02)
                    with mutex:
                        holders[key] -= 1
                        after_kill[key] += killed.is_set()
                    count += 1
                    ready()
                    lock.extend(1)
                    lock.release()
            except redis.ResponseError as error:
                assert "applied=" in str(error)
            time.sleep(0.04)
        return count

    return f"{sum(in_threads(work, [(node, key) for key in KEYS for node in (0, 1)]))} acquisitions"


def check_redis_py(ready):
    assert clients[0].pipeline().hset("h", "f", 1).hincrbyfloat("h", "f", 0.5).execute() == [1, 1.5]
    assert clients[1].transaction(lambda pipe: (pipe.multi(), pipe.hget("h", "f")), "h") == [b"1.5"]
    return check_lock(ready, lambda node, key: clients[node].lock(f"lock:{key}", timeout=LOCK_SECONDS))


def check_flask_session(ready):
    app = flask.Flask(__name__)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=clients[0])
    flask_session.Session(app)
    app.get("/")(lambda: count_visit(flask.session))
    check_sessions(ready, [lambda user=app.test_client(): user.get("/").data for _ in range(30)])


def check_cachelib(ready):
    first, second = (cachelib.RedisCache(client, key_prefix="cachelib:") for client in clients)
    check_cache(ready, first, second)
    assert first.inc("count") == 1 and second.inc("count", 2) == 3
    assert first.clear() and not second.has(KEYS[0])


def check_django(ready):
    users = [lambda user=Client(): user.get("/").content for _ in range(30)]
    in_threads(
        lambda check: check(),
        [lambda: check_sessions(ready, users), lambda: check_cache(lambda: None, caches["default"], caches["other"])],
    )
    cache = caches["default"]
    cache.set("count", 1)
    assert cache.incr("count", 2) == 3 and cache.touch("count", 60)
    cache.delete_many(KEYS)
    assert caches["other"].get_many(KEYS) == {}


def check_django_redis(ready):
    first, second = caches["django-redis0"], caches["django-redis1"]
    new_lock = lambda node, key: (first, second)[node].lock(f"lock:{key}", timeout=LOCK_SECONDS)
    result, _ = in_threads(
        lambda check: check(),
        [lambda: check_lock(ready, new_lock), lambda: check_cache(lambda: None, first, second)],
    )
    first.set("count", 1)
    assert second.incr("count") == 2 and second.delete_pattern("key*") == len(KEYS)
    return result


def check_limits(ready):
    stores = [limits.storage.storage_from_string(url) for url in URLS]
    rate = limits.parse(f"{LIMIT}/10 minutes")

    def exhaust(item):
        strategy, key = item
        results = []

        def work(store):
            while results.count(False) < 4:
                try:
                    results.append(strategy(store).hit(rate, strategy.__name__, key))
                except redis.ResponseError as error:
                    assert "applied=" in str(error)
                    results.append(None)
                if len(results) >= LIMIT / 2:
                    ready()
                    killed.wait(2)

        in_threads(work, stores)
        assert LIMIT - results.count(None) <= results.count(True) <= LIMIT, f"{key}: {results}"
        return results.count(True)

    strategies = [limits.strategies.FixedWindowRateLimiter, limits.strategies.MovingWindowRateLimiter]
    items = [(strategy, key) for strategy in strategies for key in KEYS]
    return f"{sum(in_threads(exhaust, items))} of {LIMIT * len(items)} admitted"


def check_channels(ready):
    async def exchange(layers, names):
        for sender, other in zip(layers, reversed(names)):
            sent = [{"type": "chat.message", "number": i, "bytes": b"\xff"} for i in range(100)]
            for message in sent:
                await sender.group_send("chat", message)
            for layer, name in zip(layers, names):
                assert [await layer.receive(name) for _ in sent] == sent
            await sender.send(other, {"type": "direct"})
            assert await layers[names.index(other)].receive(other) == {"type": "direct"}

    async def check():
        layers = [RedisPubSubChannelLayer(hosts=[url]) for url in URLS]
        names = [await layer.new_channel() for layer in layers]
        for layer, name in zip(layers, names):
            await layer.group_add("chat", name)
        # The layer does not wait for the reply to SUBSCRIBE.
        while clients[0].pubsub_numsub("asgi__group__chat")[0][1] < 2:
            await asyncio.sleep(0.02)
        await asyncio.wait_for(exchange(layers, names), 60)
        ready()
        await asyncio.to_thread(killed.wait)
        await asyncio.wait_for(exchange(layers, names), 60)
        for layer in layers:
            await layer.flush()

    asyncio.run(check())
    return "the pub/sub layer lost no message"


CHECKS = {
    "redis": check_redis_py,
    "Flask-Session": check_flask_session,
    "cachelib": check_cachelib,
    "Django": check_django,
    "django-redis": check_django_redis,
    "limits": check_limits,
    "channels-redis": check_channels,
}
waiting = set(CHECKS)


def run(name):
    def ready():
        with mutex:
            if waiting == {name}:
                print("competing")
            waiting.discard(name)

    try:
        return f"ok {name} {version(name)}: {CHECKS[name](ready) or 'no value lost'}"
    except Exception:
        ready()
        return f"FAILED {name} {version(name)}: {' '.join(traceback.format_exc().split())}"


threading.Thread(target=lambda: (sys.stdin.read(), killed.set()), daemon=True).start()
print("\n".join(in_threads(run, list(CHECKS))))
