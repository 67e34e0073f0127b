package main

import (
	"context"
	"fmt"
	"log"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	watchtools "k8s.io/client-go/tools/watch"
)

const (
	clientCount = 32
	// The number of objects per client. Each client has its own namespace.
	objectCount = 625
	// The timeout for any expected event.
	timeout = time.Minute
)

var ctx = context.Background()

// An operation changes an object once.
type operation struct {
	change func(dynamic.ResourceInterface, *unstructured.Unstructured) error
	// Reports whether an error means that the change was already made.
	done func(error) bool
	// The event that watchers receive.
	event watch.EventType
}

var operations = map[string]operation{
	"create": {
		change: func(things dynamic.ResourceInterface, thing *unstructured.Unstructured) error {
			_, err := things.Create(ctx, thing, meta.CreateOptions{})
			return err
		},
		done:  errors.IsAlreadyExists,
		event: watch.Added,
	},
	"update": {
		change: func(things dynamic.ResourceInterface, thing *unstructured.Unstructured) error {
			_, err := things.Update(ctx, thing, meta.UpdateOptions{})
			return err
		},
		done:  errors.IsConflict,
		event: watch.Modified,
	},
	"delete": {
		change: func(things dynamic.ResourceInterface, thing *unstructured.Unstructured) error {
			return things.Delete(ctx, thing.GetName(), meta.DeleteOptions{})
		},
		done:  errors.IsNotFound,
		event: watch.Deleted,
	},
}

// runClients runs each operation on all clients, and then compares the lists of all servers.
func runClients(kubeconfigs, names []string) {
	var servers []dynamic.NamespaceableResourceInterface
	for _, kubeconfig := range kubeconfigs {
		servers = append(servers, connect(kubeconfig))
	}
	for _, name := range names {
		op, ok := operations[name]
		if !ok {
			log.Fatalf("unknown operation %s: expected create, update or delete", name)
		}
		start := time.Now()
		var clients sync.WaitGroup
		for n := range clientCount {
			namespace := fmt.Sprintf("client-%02d", n)
			written, watched := servers[n%len(servers)], servers[(n+1)%len(servers)]
			clients.Go(func() { op.run(written.Namespace(namespace), watched.Namespace(namespace)) })
		}
		clients.Wait()
		fmt.Printf("%s %d objects: %.1f s\n", name, clientCount*objectCount, time.Since(start).Seconds())
	}
	start := time.Now()
	count := compareLists(servers)
	fmt.Printf("all lists contain the same %d objects: %.1f s\n", count, time.Since(start).Seconds())
	failures.print()
}

// run changes the objects of one client through one server, and watches them through another.
func (op operation) run(written, watched dynamic.ResourceInterface) {
	before := list(written, meta.ListOptions{})
	things := before.Items
	if op.event == watch.Added {
		things = newThings()
	}
	if len(things) != objectCount {
		log.Fatalf("a client found %d objects, expected %d", len(things), objectCount)
	}
	if op.event == watch.Modified {
		for _, thing := range things {
			thing.Object["value"] = thing.Object["value"].(int64) + 1
		}
	}

	var watcher sync.WaitGroup
	watcher.Go(func() { op.expect(things, watched, before.GetResourceVersion()) })
	for _, thing := range things {
		retry(func() error { return op.change(written, &thing) }, op.done)
	}
	watcher.Wait()
}

// expect checks that each change is observed exactly once, in order, and with the object's new
// value.
func (op operation) expect(things []unstructured.Unstructured, watched dynamic.ResourceInterface, from string) {
	watcher, err := watchtools.NewRetryWatcherWithContext(ctx, from, &cache.ListWatch{
		WatchFuncWithContext: func(ctx context.Context, options meta.ListOptions) (watch.Interface, error) {
			return watched.Watch(ctx, options)
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer watcher.Stop()
	last := revision(from)
	for _, thing := range things {
		select {
		case event := <-watcher.ResultChan():
			seen, ok := event.Object.(*unstructured.Unstructured)
			if !ok || event.Type != op.event || seen.GetName() != thing.GetName() ||
				!reflect.DeepEqual(seen.Object["value"], thing.Object["value"]) || revision(seen.GetResourceVersion()) <= last {
				log.Fatalf("after revision %d, a watcher expected %s of %v, but got %s of %v", last, op.event, thing, event.Type, event.Object)
			}
			last = revision(seen.GetResourceVersion())
		case <-time.After(timeout):
			log.Fatalf("after revision %d, a watcher timed out waiting for %s of %v", last, op.event, thing)
		}
	}
}

func revision(text string) uint64 {
	revision, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		log.Fatal(err)
	}
	return revision
}

// compareLists waits until all servers list the same objects, both when they read from the store
// with pagination and when they read from their caches. It returns the number of objects.
func compareLists(servers []dynamic.NamespaceableResourceInterface) int {
	expected := list(servers[0], meta.ListOptions{})
	for n, server := range servers {
		for _, options := range []meta.ListOptions{{}, {Limit: 500}, {ResourceVersion: "0"}} {
			for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
				got := list(server, options)
				if reflect.DeepEqual(got.Items, expected.Items) {
					break
				}
				// Only the cache may be stale.
				if options.ResourceVersion == "" || time.Since(start) > timeout {
					log.Fatalf("server %d lists %d objects at revision %s with %+v; expected %d at revision %s",
						n, len(got.Items), got.GetResourceVersion(), options, len(expected.Items), expected.GetResourceVersion())
				}
			}
		}
	}
	return len(expected.Items)
}

// list returns all objects, with pagination if the options have a limit.
func list(things dynamic.ResourceInterface, options meta.ListOptions) *unstructured.UnstructuredList {
	var all *unstructured.UnstructuredList
	for {
		var page *unstructured.UnstructuredList
		retry(func() (err error) {
			page, err = things.List(ctx, options)
			return err
		}, nil)
		if all == nil {
			all = page
		} else {
			all.Items = append(all.Items, page.Items...)
		}
		options.Continue = page.GetContinue()
		if options.Continue == "" {
			return all
		}
	}
}

// retry repeats a request while the store has no leader. If an attempt took effect even though it
// reported a failure, the retry fails because the change has already been made. The done function
// recognizes such errors, which are treated as success.
func retry(attempt func() error, done func(error) bool) {
	for start, failed := time.Now(), false; ; time.Sleep(100 * time.Millisecond) {
		err := attempt()
		if err == nil || failed && done != nil && done(err) {
			return
		}
		status, ok := err.(errors.APIStatus)
		temporary := ok && (status.Status().Code >= 500 || errors.IsTooManyRequests(err))
		// A protocol error indicates a server bug rather than a leader failure, so it is not retried.
		if !temporary || strings.Contains(err.Error(), "PROTOCOL_ERROR") || time.Since(start) > timeout {
			log.Fatalf("after %.1f s: %v", time.Since(start).Seconds(), err)
		}
		failures.add(err)
		failed = true
	}
}

// The number of retries for each error.
var failures = counts{of: map[string]int{}}

type counts struct {
	sync.Mutex
	of map[string]int
}

func (c *counts) add(err error) {
	c.Lock()
	defer c.Unlock()
	c.of[err.Error()]++
}

func (c *counts) print() {
	for text, count := range c.of {
		fmt.Printf("retried %d times: %s\n", count, text)
	}
}

// connect creates the custom resource if necessary, and waits until the server serves it.
func connect(kubeconfig string) dynamic.NamespaceableResourceInterface {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		log.Fatal(err)
	}
	config.QPS = -1 // No limit.
	client := dynamic.NewForConfigOrDie(config)
	definitions := client.Resource(schema.GroupVersionResource{
		Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions",
	})
	things := client.Resource(schema.GroupVersionResource{Group: "example.com", Version: "v1", Resource: "things"})
	for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		_, err := definitions.Create(ctx, definition(), meta.CreateOptions{})
		if errors.IsAlreadyExists(err) {
			if _, err = things.List(ctx, meta.ListOptions{Limit: 1}); err == nil {
				return things
			}
		}
		if time.Since(start) > timeout {
			log.Fatalf("%s doesn't serve the resource: %v", config.Host, err)
		}
	}
}

type object = map[string]any

func definition() *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: object{
		"apiVersion": "apiextensions.k8s.io/v1",
		"kind":       "CustomResourceDefinition",
		"metadata":   object{"name": "things.example.com"},
		"spec": object{
			"group": "example.com",
			"scope": "Namespaced",
			"names": object{"plural": "things", "singular": "thing", "kind": "Thing"},
			"versions": []any{object{
				"name": "v1", "served": true, "storage": true,
				"schema": object{"openAPIV3Schema": object{
					"type":       "object",
					"properties": object{"value": object{"type": "integer"}},
				}},
			}},
		},
	}}
}

func newThings() []unstructured.Unstructured {
	var things []unstructured.Unstructured
	for n := range objectCount {
		things = append(things, unstructured.Unstructured{Object: object{
			"apiVersion": "example.com/v1",
			"kind":       "Thing",
			"metadata":   object{"name": fmt.Sprintf("thing-%03d", n)},
			"value":      int64(0),
		}})
	}
	return things
}
