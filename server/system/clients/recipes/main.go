// Common use cases with etcd's Go client. server/docs/recipes.md quotes this file.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:], DialTimeout: 5 * time.Second})
	check(err)
	configCenter(ctx, client)
	serviceDiscovery(ctx, client)
	lock(ctx, client)
	election(ctx, client)
}

func configCenter(ctx context.Context, client *clientv3.Client) {
	put, err := client.Put(ctx, "config/limit", "100")
	check(err)
	revision := put.Header.Revision
	next := clientv3.WithRev(revision + 1)
	changes := client.Watch(ctx, "config/", clientv3.WithPrefix(), next)

	_, err = client.Put(ctx, "config/limit", "0")
	check(err)
	change := (<-changes).Events[0].Kv
	fmt.Printf("%s is now %s\n", change.Key, change.Value)

	old, err := client.Get(ctx, "config/limit", clientv3.WithRev(revision))
	check(err)
	_, err = client.Put(ctx, "config/limit", string(old.Kvs[0].Value))
	check(err)
}

func serviceDiscovery(ctx context.Context, client *clientv3.Client) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	check(err)
	_, err = client.Put(ctx, "services/mail/one", "10.0.0.1:25", clientv3.WithLease(session.Lease()))
	check(err)

	services, err := client.Get(ctx, "services/mail/", clientv3.WithPrefix())
	check(err)
	for _, service := range services.Kvs {
		fmt.Printf("mail is at %s\n", service.Value)
	}
	check(session.Close())
}

func lock(ctx context.Context, client *clientv3.Client) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	check(err)
	lock := concurrency.NewMutex(session, "report")
	check(lock.Lock(ctx))
	write := clientv3.OpPut("daily-report", "done")
	response, err := client.Txn(ctx).If(lock.IsOwner()).Then(write).Commit()
	check(err)
	if !response.Succeeded {
		log.Fatal("the lock was lost")
	}
	fmt.Println("wrote the report")
	check(lock.Unlock(ctx))
	check(session.Close())
}

func election(ctx context.Context, client *clientv3.Client) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	check(err)
	election := concurrency.NewElection(session, "leader")
	check(election.Campaign(ctx, "one"))
	leader, err := election.Leader(ctx)
	check(err)
	fmt.Printf("the leader is %s\n", leader.Kvs[0].Value)
	check(election.Resign(ctx))
	check(session.Close())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
