package main

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Clients keep one watch stream open for days, so they may add watches to it after users or roles
// have changed.
func watchAfterUserChange(ctx context.Context, c *cluster) []float64 {
	client := c.members[0].connect(ctx)
	defer client.Close()
	change := func(client *clientv3.Client, name string) {
		_, err := client.UserAdd(ctx, name, "secret")
		check(err)
	}
	without := secondWatch(ctx, client, func() { change(client, "root") })

	_, err := client.RoleAdd(ctx, "root")
	check(err)
	_, err = client.UserGrantRole(ctx, "root", "root")
	check(err)
	_, err = client.AuthEnable(ctx)
	check(err)
	root := c.members[0].connect(ctx, func(config *clientv3.Config) { config.Username, config.Password = "root", "secret" })
	defer root.Close()
	with := secondWatch(ctx, root, func() { change(root, "other") })
	return []float64{without, with}
}

// secondWatch calls change and then creates a second watch on an existing stream. It returns 1 if
// the second watch receives no event.
func secondWatch(ctx context.Context, client *clientv3.Client, change func()) float64 {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	<-client.Watch(ctx, "a", clientv3.WithCreatedNotify())
	change()
	second := client.Watch(ctx, "b", clientv3.WithCreatedNotify())
	<-second
	_, err := client.Put(ctx, "b", "x")
	check(err)
	if response := <-second; len(response.Events) == 1 {
		return 0
	}
	return 1
}
