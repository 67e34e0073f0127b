// Tells the same scenarios to three members of etcd and to three of ours, and shows how both do.
// The arguments are the command that starts a member of etcd, the one that starts ours, and the scenarios, if not all are wanted.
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

// Lets a busy machine take its time, and ends what hangs.
const patience = 3 * time.Minute

type scenario struct {
	name string
	// Returns a figure for each measure.
	run      func(ctx context.Context, c *cluster) []float64
	measures []measure
}

// Less is better.
type measure struct {
	what string
	// Ours may be worse than etcd up to here.
	enough float64
}

var scenarios = []scenario{
	{"deadlines", differentDeadlines, []measure{
		{"calls that fail, of 1,000 with different deadlines", 0},
		{"connections that these calls end", 0},
	}},
	{"restart", killedMemberReturns, []measure{
		{"revisions that serializable reads go back after a kill", 0},
		{"old events in a new watch after a kill", 0},
	}},
	{"replace", emptyMemberJoins, []measure{
		{"answers of an empty member that a key is missing", 0},
		{"seconds until it has caught up, while others write", 20},
	}},
	{"leases", leasesKeptAlive, []measure{
		{"entries that 20 idle leases write in 5 s", 1},
		{"leases that are lost, of 3,000 on one stream for 40 s", 0},
	}},
	{"progress", progressOfBusyWatches, []measure{
		{"seconds without word of the progress of 200 busy watches", 3},
		{"events that come after their revision was reported", 0},
	}},
	{"readers", clientsThatDontRead, []measure{
		{"calls that fail, of 400 that read 1 MB at once", 0},
		{"calls that fail, of 100 beside 40 clients that don't read", 0},
	}},
	{"users", watchAfterChangeOfUsers, []measure{
		{"second watches refused after a change of users", 0},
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
		var answers [2][]float64
		var both sync.WaitGroup
		for side, command := range commands {
			both.Go(func() { answers[side] = scenario.ask(strings.Fields(command)) })
		}
		both.Wait()
		for n, measure := range scenario.measures {
			etcd, ours, verdict := answers[0][n], answers[1][n], "WORSE"
			// Nothing is less than NaN, or more.
			if ours <= measure.enough || ours <= etcd {
				verdict = ""
			} else {
				worse++
			}
			fmt.Printf(row, measure.what, measure.enough, figure(etcd), figure(ours), verdict)
		}
	}
	if worse > 0 {
		fmt.Fprintf(os.Stderr, "ours is worse than etcd in %d measures\n", worse)
		os.Exit(1)
	}
}

func figure(answer float64) string {
	return strings.TrimSuffix(fmt.Sprintf("%.1f", answer), ".0")
}

// Returns a figure for each measure, or NaN if the scenario couldn't be told to its end.
func (s scenario) ask(command []string) (answers []float64) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	c := startCluster(command)
	defer c.end()
	defer func() {
		if failure := recover(); failure != nil {
			fmt.Fprintf(os.Stderr, "%s, %s: %v\n%s", s.name, command[0], failure, c.lastWords())
			answers = slices.Repeat([]float64{math.NaN()}, len(s.measures))
		}
	}()
	c.waitUntilItWrites(ctx)
	return s.run(ctx, c)
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// Waits until it holds.
func until(ctx context.Context, holds func() bool) {
	for !holds() {
		check(ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
}
