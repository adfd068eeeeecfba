// Checks go-redis. main.mjs describes the phases.
package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	unlock    = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1]) or 0"
	pipelined = 300_000
	keyCount  = 10
)

var ctx = context.Background()

func main() {
	phases := map[string]func([]string){"healthy": healthy, "failover": failover, "outage": outage}
	phases[os.Getenv("PHASE")](os.Args[1:])
}

func options(url string) *redis.Options {
	parsed := must(redis.ParseURL(url))
	// go-redis resends a command after its timeout, so the timeout must exceed the node's 5 s.
	// A whole pipeline shares one timeout.
	parsed.ReadTimeout = 5 * time.Minute
	return parsed
}

func connect(urls []string) (clients []*redis.Client) {
	for _, url := range urls {
		clients = append(clients, redis.NewClient(options(url)))
	}
	return clients
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func expect(actual, expected any) {
	if !reflect.DeepEqual(actual, expected) {
		panic(fmt.Sprintf("got %v, expected %v", actual, expected))
	}
}

func check(name string, run func()) {
	defer func() {
		if problem := recover(); problem != nil {
			fmt.Printf("FAILED go-redis %s: %s: %v\n", redis.Version(), name, problem)
		}
	}()
	run()
	fmt.Printf("ok go-redis %s: %s\n", redis.Version(), name)
}

func healthy(urls []string) {
	clients := connect(urls)
	first, second := clients[0], clients[1]
	check("cache, lock and transaction", func() {
		must(first.Set(ctx, "cached", "value", time.Hour).Result())
		expect(must(second.MGet(ctx, "cached", "absent").Result()), []any{"value", nil})
		expect(must(first.SetNX(ctx, "lock", "a", time.Hour).Result()), true)
		expect(must(second.SetNX(ctx, "lock", "b", time.Hour).Result()), false)
		expect(must(second.Eval(ctx, unlock, []string{"lock"}, "b").Int()), 0)
		expect(must(second.Eval(ctx, unlock, []string{"lock"}, "a").Int()), 1)
		transaction := first.TxPipeline()
		transaction.HSet(ctx, "hash", "f", 1)
		sum := transaction.HIncrBy(ctx, "hash", "f", 2)
		must(transaction.Exec(ctx))
		expect(sum.Val(), int64(3))
	})
	check("a script loaded through one node runs through the others", func() {
		sha1 := must(first.ScriptLoad(ctx, "return redis.call('incr', KEYS[1]) -- go-redis").Result())
		for i, client := range clients[1:] {
			expect(must(client.EvalSha(ctx, sha1, []string{"scripted"}).Int()), i+1)
		}
	})
	check(fmt.Sprintf("a pipeline of %d commands", pipelined), func() {
		value := strings.Repeat("x", 200)
		must(first.Set(ctx, "pipelined", value, 0).Result())
		pipeline := first.Pipeline()
		for range pipelined {
			pipeline.Get(ctx, "pipelined")
		}
		replies := must(pipeline.Exec(ctx))
		expect(len(replies), pipelined)
		for _, reply := range replies {
			expect(reply.(*redis.StringCmd).Val(), value)
		}
	})
}

func failover(urls []string) {
	clients := connect(urls)
	var isKilled atomic.Bool
	go func() {
		must(io.ReadAll(os.Stdin))
		isKilled.Store(true)
	}()
	var acknowledged, failed [keyCount]int
	for round, roundsAfterKill := 0, 0; roundsAfterKill < 5; round++ {
		for i := range keyCount {
			if clients[round%2].Incr(ctx, fmt.Sprint("count", i)).Err() == nil {
				acknowledged[i]++
			} else {
				failed[i]++
			}
		}
		if round == 0 {
			fmt.Println("competing")
		}
		if isKilled.Load() {
			roundsAfterKill++
		}
	}
	check("each increment applies once", func() {
		for i, least := range acknowledged {
			count := must(clients[0].Get(ctx, fmt.Sprint("count", i)).Int())
			expect(count, max(least, min(count, least+failed[i])))
		}
	})
}

// observedConn counts the replies with applied=maybe that it receives.
type observedConn struct {
	net.Conn
	maybeReplies *atomic.Int32
}

func (conn observedConn) Read(buffer []byte) (int, error) {
	count, err := conn.Conn.Read(buffer)
	conn.maybeReplies.Add(int32(bytes.Count(buffer[:count], []byte("applied=maybe"))))
	return count, err
}

// A call that is resent does not return the first error. So if each applied=maybe on the
// connections also reaches a caller, none was resent.
func outage(urls []string) {
	var maybeReplies, maybeErrors atomic.Int32
	observed := options(urls[0])
	observed.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return observedConn{conn, &maybeReplies}, err
	}
	client := redis.NewClient(observed)
	must(client.Get(ctx, "count0").Result())
	fmt.Println("competing")
	must(io.ReadAll(os.Stdin))
	var calls sync.WaitGroup
	for i := range keyCount {
		calls.Add(1)
		go func() {
			defer calls.Done()
			if strings.Contains(fmt.Sprint(client.Incr(ctx, fmt.Sprint("count", i)).Err()), "applied=maybe") {
				maybeErrors.Add(1)
			}
		}()
	}
	calls.Wait()
	check(fmt.Sprintf("%d writes with applied=maybe are not resent", maybeErrors.Load()), func() {
		expect(maybeErrors.Load() > 0, true)
		expect(maybeReplies.Load(), maybeErrors.Load())
	})
}
