package main

import (
	"fmt"
	"log"
	"time"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	applyCoordination "k8s.io/client-go/applyconfigurations/coordination/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/workqueue"
)

// serveNodes simulates the kubelets of `count` nodes. No containers are run: pods become ready
// immediately, and jobs succeed immediately.
func serveNodes(kubeconfig string, count int) error {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return err
	}
	config.QPS = -1 // No limit.
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	for n := range count {
		retry(func() error { return register(client, nodeName(n)) }, errors.IsAlreadyExists)
	}
	if err := servePods(client); err != nil {
		return err
	}
	// Kubernetes evicts the pods of a node whose lease has not been renewed for 40 s.
	for ; ; time.Sleep(10 * time.Second) {
		for n := range count {
			retry(func() error { return renewLease(client, nodeName(n)) }, nil)
		}
	}
}

func nodeName(n int) string { return fmt.Sprintf("node-%02d", n) }

func register(client kubernetes.Interface, name string) error {
	capacity := core.ResourceList{"cpu": resource.MustParse("64"), "memory": resource.MustParse("256Gi"), "pods": resource.MustParse("250")}
	_, err := client.CoreV1().Nodes().Create(ctx, &core.Node{
		ObjectMeta: meta.ObjectMeta{Name: name},
		Status: core.NodeStatus{
			Capacity:    capacity,
			Allocatable: capacity,
			Conditions:  []core.NodeCondition{{Type: core.NodeReady, Status: core.ConditionTrue}},
		},
	}, meta.CreateOptions{})
	return err
}

func renewLease(client kubernetes.Interface, node string) error {
	spec := applyCoordination.LeaseSpec().WithHolderIdentity(node).WithLeaseDurationSeconds(40).WithRenewTime(meta.NowMicro())
	_, err := client.CoordinationV1().Leases(core.NamespaceNodeLease).Apply(ctx,
		applyCoordination.Lease(node, core.NamespaceNodeLease).WithSpec(spec), meta.ApplyOptions{FieldManager: node})
	return err
}

// servePods moves each pod to its next phase whenever the pod changes, and retries on failure.
func servePods(client kubernetes.Interface) error {
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[cache.ObjectName]())
	factory := informers.NewSharedInformerFactory(client, 0)
	pods := factory.Core().V1().Pods()
	add := func(pod any) { queue.Add(cache.MetaObjectToName(pod.(*core.Pod))) }
	if _, err := pods.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    add,
		UpdateFunc: func(_, pod any) { add(pod) },
	}); err != nil {
		return err
	}
	work := func() {
		for {
			name, _ := queue.Get()
			pod, err := pods.Lister().Pods(name.Namespace).Get(name.Name)
			if err == nil {
				err = advance(client, pod.DeepCopy())
			}
			if err == nil || errors.IsNotFound(err) {
				queue.Forget(name)
			} else {
				log.Print(err)
				queue.AddRateLimited(name)
			}
			queue.Done(name)
		}
	}
	for range 16 {
		go work()
	}
	factory.Start(ctx.Done())
	return nil
}

// advance moves a scheduled pod to its next phase.
func advance(client kubernetes.Interface, pod *core.Pod) error {
	pods := client.CoreV1().Pods(pod.Namespace)
	if pod.Spec.NodeName == "" {
		return nil
	}
	if pod.DeletionTimestamp != nil {
		return pods.Delete(ctx, pod.Name, meta.DeleteOptions{
			GracePeriodSeconds: new(int64),
			Preconditions:      meta.NewUIDPreconditions(string(pod.UID)),
		})
	}
	if pod.Status.Phase != core.PodPending {
		return nil
	}
	pod.Status.Phase = core.PodRunning
	ready := core.ConditionTrue
	if owner := meta.GetControllerOf(pod); owner != nil && owner.Kind == "Job" {
		pod.Status.Phase, ready = core.PodSucceeded, core.ConditionFalse
	}
	pod.Status.Conditions = append(pod.Status.Conditions, core.PodCondition{Type: core.PodReady, Status: ready})
	_, err := pods.UpdateStatus(ctx, pod, meta.UpdateOptions{})
	return err
}
