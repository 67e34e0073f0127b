// Runs the same scenarios against a three-member etcd cluster and a three-member Little Raft
// cluster, and compares the results. The arguments are the command that starts an etcd member, the
// command that starts a Little Raft member, and optionally the scenarios to run.
package main

import (
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// The timeout for a scenario, which is generous enough for a busy host.
const scenarioTimeout = 3 * time.Minute

type scenario struct {
	name string
	// Returns one result per measure.
	run      func(ctx context.Context, c *cluster) []float64
	measures []measure
}

// A measured quantity. Lower is better.
type measure struct {
	what string
	// A result at or below this threshold passes even if etcd's result is better.
	threshold float64
}

var scenarios = []scenario{
	{"deadlines", differentDeadlines, []measure{
		{"failed requests, of 1,000 with different deadlines", 0},
		{"connections closed by these requests", 0},
	}},
	{"restart", restartKilledMember, []measure{
		{"revisions that serializable reads regress after a kill", 0},
		{"stale events in a new watch after a kill", 0},
	}},
	{"replace", replaceMember, []measure{
		{"reads from an empty member that miss an existing key", 0},
		{"seconds to catch up under write load", 20},
	}},
	{"leases", leasesKeptAlive, []measure{
		{"log entries written by 20 idle leases in 5 s", 1},
		{"leases lost, of 3,000 on one stream for 40 s", 0},
	}},
	{"progress", progressOfBusyWatches, []measure{
		{"longest gap in progress reports of 200 busy watches (s)", 3},
		{"events received after their revision was reported", 0},
	}},
	{"readers", stalledReaders, []measure{
		{"failed requests, of 400 concurrent 1 MB reads", 0},
		{"failed requests, of 100 with 40 stalled clients", 0},
	}},
	{"users", watchAfterUserChange, []measure{
		{"second watches rejected after a user change", 0},
		{"the same with authentication", 0},
	}},
}

func main() {
	commands, wanted := os.Args[1:3], os.Args[3:]
	row := "%-60s %8v %8v %8v  %s\n"
	fmt.Printf(row, "", "enough", "etcd", "ours", "")
	worse := 0
	for _, scenario := range scenarios {
		if len(wanted) > 0 && !slices.Contains(wanted, scenario.name) {
			continue
		}
		var results [2][]float64
		var both sync.WaitGroup
		for side, command := range commands {
			both.Go(func() { results[side] = scenario.execute(strings.Fields(command)) })
		}
		both.Wait()
		for n, measure := range scenario.measures {
			etcd, ours, verdict := results[0][n], results[1][n], "WORSE"
			// A failed scenario yields NaN. Comparisons with NaN are false, so a failed scenario counts as
			// worse than etcd's result.
			if ours <= measure.threshold || ours <= etcd {
				verdict = ""
			} else {
				worse++
			}
			fmt.Printf(row, measure.what, measure.threshold, figure(etcd), figure(ours), verdict)
		}
	}
	if worse > 0 {
		fmt.Fprintf(os.Stderr, "ours is worse than etcd in %d measures\n", worse)
		os.Exit(1)
	}
}

func figure(value float64) string {
	return strings.TrimSuffix(fmt.Sprintf("%.1f", value), ".0")
}

// execute runs the scenario and returns one result per measure, or NaN if the scenario failed.
func (s scenario) execute(command []string) (results []float64) {
	ctx, cancel := context.WithTimeout(context.Background(), scenarioTimeout)
	defer cancel()
	c := startCluster(command)
	defer c.close()
	defer func() {
		if failure := recover(); failure != nil {
			fmt.Fprintf(os.Stderr, "%s, %s: %v\n%s", s.name, command[0], failure, c.logTails())
			results = slices.Repeat([]float64{math.NaN()}, len(s.measures))
		}
	}()
	c.waitUntilWritable(ctx)
	return s.run(ctx, c)
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// until polls until the condition holds.
func until(ctx context.Context, holds func() bool) {
	for !holds() {
		check(ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
}
