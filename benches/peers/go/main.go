// One replica of a counter, on hashicorp/raft or dragonboat. ../compare describes the protocol.
// With the argument "groups", it runs many groups on dragonboat instead.
package main

import (
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"
)

type replica interface {
	isLeader() bool
	write(command []byte) error
}

func main() {
	if os.Args[1] == "groups" {
		serveGroups(os.Args[2:])
		return
	}
	library, id, dir, addresses := os.Args[1], must(strconv.Atoi(os.Args[2])), os.Args[3], os.Args[4:]
	start := map[string]func(int, string, []string) replica{"hashicorp": startHashicorp, "dragonboat": startDragonboat}
	r := start[library](id, dir, addresses)
	for {
		var clients, size, pause, millis int
		if _, err := fmt.Scan(&clients, &size, &pause, &millis); err != nil {
			return
		}
		command := make([]byte, size)
		rand.Read(command)
		request := func(int) error { return r.write(slices.Clone(command)) }
		latencies := measure(request, clients, time.Duration(pause)*time.Millisecond, time.Duration(millis)*time.Millisecond)
		slices.Sort(latencies)
		median := append(latencies, 0)[len(latencies)/2]
		fmt.Printf("[%t, %d, %f]\n", r.isLeader(), len(latencies), median.Seconds())
	}
}

// measure returns the latencies of the requests that succeed in the second of two periods.
func measure(request func(client int) error, clients int, pause, period time.Duration) []time.Duration {
	start, latencies := time.Now(), make([][]time.Duration, clients)
	var group sync.WaitGroup
	for client := range clients {
		group.Go(func() {
			for time.Since(start) < 2*period {
				time.Sleep(pause * time.Duration(client) / time.Duration(clients))
				sent := time.Now()
				if request(client) != nil {
					time.Sleep(20 * time.Millisecond)
				} else if time.Since(start)/period == 1 {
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
