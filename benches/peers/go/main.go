// One replica of a counter, on hashicorp/raft or dragonboat. ../compare describes the protocol.
// With the argument "groups", it runs many groups on dragonboat instead.
package main

import (
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"
)

// backoff is the pause after a failed write, as in the Rust drivers.
const backoff = 20 * time.Millisecond

type replica interface {
	isLeader() bool
	write(command []byte) error
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "groups" {
		serveGroups(os.Args[2:])
		return
	}
	start := map[string]func(int, string, []string) replica{"hashicorp": startHashicorp, "dragonboat": startDragonboat}
	if len(os.Args) < 5 || start[os.Args[1]] == nil {
		log.Fatal("usage: counter hashicorp|dragonboat ID DIR ADDRESS...")
	}
	library, id, dir, addresses := os.Args[1], must(strconv.Atoi(os.Args[2])), os.Args[3], os.Args[4:]
	r := start[library](id, dir, addresses)
	for {
		var clients, size int
		var pause, period uint64
		if _, err := fmt.Scan(&clients, &size, &pause, &period); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		command := make([]byte, size)
		rand.Read(command)
		request := func(int) error { return r.write(slices.Clone(command)) }
		latencies := measure(request, clients, milliseconds(pause), milliseconds(period))
		fmt.Printf("[%t, %d, %f]\n", r.isLeader(), len(latencies), median(latencies).Seconds())
	}
}

func median(latencies []time.Duration) time.Duration {
	if len(latencies) == 0 {
		return 0
	}
	slices.Sort(latencies)
	return latencies[len(latencies)/2]
}

// measure returns the latencies of the requests that succeed in one period, after a warm-up of
// the same length.
func measure(request func(client int) error, clients int, pause, period time.Duration) []time.Duration {
	start, latencies := time.Now(), make([][]time.Duration, clients)
	var group sync.WaitGroup
	for client := range clients {
		group.Go(func() {
			for time.Since(start) < 2*period {
				time.Sleep(pause * time.Duration(client) / time.Duration(clients))
				sent := time.Now()
				if request(client) != nil {
					time.Sleep(backoff)
				} else if elapsed := time.Since(start); period <= elapsed && elapsed < 2*period {
					latencies[client] = append(latencies[client], time.Since(sent))
				}
			}
		})
	}
	group.Wait()
	return slices.Concat(latencies...)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
