// Tests a running cluster with etcd's Go client and its concurrency package. The arguments are the
// endpoints.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	"go.etcd.io/etcd/etcdserver/api/v3rpc/rpctypes"
)

func main() {
	log.SetFlags(log.Lshortfile)
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Second)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:], DialTimeout: 5 * time.Second})
	check(err)
	keysAndTransactions(ctx, client)
	watchThroughKilledLeader(ctx, client)
	oneHoldsTheLock(ctx, client)
	nextCandidateLeads(ctx, client)
	leaseKeepsKey(ctx, client)
	fmt.Println("go: all checks passed")
}

func keysAndTransactions(ctx context.Context, client *clientv3.Client) {
	first, err := client.Put(ctx, "go/fruit", "red")
	check(err)
	response, err := client.Txn(ctx).
		If(clientv3.Compare(clientv3.Value("go/fruit"), "=", "red")).
		Then(clientv3.OpPut("go/fruit", "eaten")).
		Commit()
	check(err)
	want(response.Succeeded, "the fruit is red")
	then, err := client.Get(ctx, "go/fruit", clientv3.WithRev(first.Header.Revision))
	check(err)
	want(string(then.Kvs[0].Value) == "red", "the history has the first value")
	_, err = client.Get(ctx, "go/fruit", clientv3.WithRev(response.Header.Revision+1000))
	want(err == rpctypes.ErrFutureRev, "a future revision is rejected: %v", err)
	fmt.Println("ok keys and transactions")
}

// Increments a counter until a new leader is elected, and then 20 more times. The version of the
// counter's key serves as the sequence number of each watch event.
func watchThroughKilledLeader(ctx context.Context, client *clientv3.Client) {
	before, err := client.Delete(ctx, "go/counter")
	check(err)
	events := client.Watch(ctx, "go/counter", clientv3.WithRev(before.Header.Revision+1))
	fmt.Println("waiting for another leader")
	for further := 0; further < 20; {
		// A failed put may still have been applied, in which case it also produces an event.
		put, err := client.Put(ctx, "go/counter", strconv.Itoa(further))
		if err == nil && put.Header.RaftTerm > before.Header.RaftTerm {
			further++
		}
		check(ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
	end, err := client.Get(ctx, "go/counter")
	check(err)
	for seen := int64(0); seen < end.Kvs[0].Version; {
		response, open := <-events
		want(open && response.Err() == nil, "the watch stays open: %v", response.Err())
		for _, event := range response.Events {
			seen++
			want(event.Kv.Version == seen, "expected event %d, got %d", seen, event.Kv.Version)
		}
	}
	fmt.Println("ok a watch survives leader failover")
}

// Three clients increment a counter by reading it and then writing it. Without the lock, some
// increments would be lost.
func oneHoldsTheLock(ctx context.Context, client *clientv3.Client) {
	_, err := client.Put(ctx, "go/total", "0")
	check(err)
	var all sync.WaitGroup
	for range [3]int{} {
		all.Add(1)
		go func() {
			defer all.Done()
			session, err := concurrency.NewSession(client, concurrency.WithTTL(5))
			check(err)
			defer session.Close()
			for range [3]int{} {
				lock := concurrency.NewMutex(session, "go/lock")
				check(lock.Lock(ctx))
				total, err := strconv.Atoi(get(ctx, client, "go/total"))
				check(err)
				_, err = client.Put(ctx, "go/total", strconv.Itoa(total+1))
				check(err)
				check(lock.Unlock(ctx))
			}
		}()
	}
	all.Wait()
	want(get(ctx, client, "go/total") == "9", "expected a total of 9, got %s", get(ctx, client, "go/total"))
	fmt.Println("ok the lock is exclusive")
}

func nextCandidateLeads(ctx context.Context, client *clientv3.Client) {
	candidate := func() *concurrency.Election {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(5))
		check(err)
		return concurrency.NewElection(session, "go/election")
	}
	first, second := candidate(), candidate()
	check(first.Campaign(ctx, "first"))
	elected := make(chan error)
	go func() { elected <- second.Campaign(ctx, "second") }()
	leader, err := second.Leader(ctx)
	check(err)
	want(string(leader.Kvs[0].Value) == "first", "the first candidate is the leader")
	check(first.Resign(ctx))
	check(<-elected)
	leader, err = first.Leader(ctx)
	check(err)
	want(string(leader.Kvs[0].Value) == "second", "the second candidate is the leader")
	check(second.Resign(ctx))
	fmt.Println("ok the next candidate is elected")
}

func leaseKeepsKey(ctx context.Context, client *clientv3.Client) {
	lease, err := client.Grant(ctx, 4)
	check(err)
	_, err = client.Put(ctx, "go/session", "here", clientv3.WithLease(lease.ID))
	check(err)
	alive, stop := context.WithCancel(ctx)
	renewals, err := client.KeepAlive(alive, lease.ID)
	check(err)
	go func() {
		for range renewals {
		}
	}()
	time.Sleep(2 * time.Duration(lease.TTL) * time.Second)
	want(get(ctx, client, "go/session") == "here", "the key outlives its lease's initial TTL")
	stop()
	for get(ctx, client, "go/session") != "" {
		time.Sleep(100 * time.Millisecond)
	}
	fmt.Println("ok a key is deleted only when its lease expires")
}

// get returns the key's value, or "" if it does not exist.
func get(ctx context.Context, client *clientv3.Client, key string) string {
	response, err := client.Get(ctx, key)
	check(err)
	if len(response.Kvs) == 0 {
		return ""
	}
	return string(response.Kvs[0].Value)
}

func check(err error) {
	want(err == nil, "%v", err)
}

func want(holds bool, what string, details ...interface{}) {
	if !holds {
		log.Output(2, fmt.Sprintf(what, details...))
		os.Exit(1)
	}
}
