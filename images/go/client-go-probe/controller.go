package main

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// The defaults of kube-controller-manager, kube-scheduler and controller-runtime.
const (
	leaseDuration = 15 * time.Second
	renewDeadline = 10 * time.Second
	retryPeriod   = 2 * time.Second
	// As in resourcelock.NewFromKubeconfig, so that one hanging request does not cost the Lease.
	leaseRequestTimeout = renewDeadline / 2
)

// The time that the kubelet takes to restart a controller, which exits when it loses its Lease.
const restartDelay = time.Second

// The number of replicas that were started in place of one that lost its Lease.
var restarts atomic.Int32

// A controller's number is that of its own API server.
type controller struct {
	number  int
	config  *rest.Config
	servers servers
}

// start returns when the informer has synced, replica 0 leads and replica 1 is connected.
func (c controller) start(ctx context.Context) error {
	first, err := c.replicaOn(ctx, 0, c.number)
	if err != nil {
		return err
	}
	synced, err := first.startInformer(ctx)
	if err != nil {
		return err
	}
	leads := make(chan struct{})
	go first.campaignForever(ctx, func() { close(leads) })
	standby, err := c.replicaOn(ctx, 1, (c.number+1)%len(c.servers))
	if err != nil {
		return err
	}
	<-leads
	go standby.campaignForever(ctx, func() {})
	cache.WaitForCacheSync(ctx.Done(), synced)
	return nil
}

// startInformer runs an informer for the life of the process. It outlasts its replica's leadership, so that it shows
// how long client-go takes to replace a dead connection.
func (r *replica) startInformer(ctx context.Context) (cache.InformerSynced, error) {
	client, err := coreclient.NewForConfigAndClient(r.config, &http.Client{Transport: r})
	if err != nil {
		return nil, err
	}
	configMaps := client.ConfigMaps(*namespace)
	source := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return configMaps.List(ctx, options)
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			return configMaps.Watch(ctx, options)
		},
	}
	informer := cache.NewSharedIndexInformer(source, &corev1.ConfigMap{}, 0, cache.Indexers{})
	if err := informer.SetTransform(keepIdentity); err != nil {
		return nil, err
	}
	handler, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: func(object any) {
		if added, ok := object.(*corev1.ConfigMap); ok {
			record("seen", r.controller.number, added.ResourceVersion)
		}
	}})
	if err != nil {
		return nil, err
	}
	go informer.RunWithContext(ctx)
	return handler.HasSynced, nil
}

// keepIdentity drops everything that the probe does not read. A long run writes 300,000 ConfigMaps.
func keepIdentity(object any) (any, error) {
	if full, ok := object.(*corev1.ConfigMap); ok {
		identity := metav1.ObjectMeta{Namespace: *namespace, Name: full.Name, ResourceVersion: full.ResourceVersion}
		*full = corev1.ConfigMap{ObjectMeta: identity}
	}
	return object, nil
}

// campaignForever replaces a replica that has lost the Lease by a new one, whose connection may lead to any server.
func (r *replica) campaignForever(ctx context.Context, onLeading func()) {
	for {
		if err := r.campaign(ctx, onLeading); err != nil {
			fail(err)
		}
		// The informer still uses the connection of replica 0.
		if r.number != 0 {
			r.dialer.CloseAll()
		}
		time.Sleep(restartDelay)
		restarted, err := r.newReplica(1 + int(restarts.Add(1)))
		if err != nil {
			fail(err)
		}
		r, onLeading = restarted, func() {}
	}
}

// campaign returns when the replica has led and then lost the Lease.
func (r *replica) campaign(ctx context.Context, onLeading func()) error {
	client, err := coordinationclient.NewForConfigAndClient(r.config, &http.Client{Transport: r, Timeout: leaseRequestTimeout})
	if err != nil {
		return err
	}
	lease := &resourcelock.LeaseLock{
		LeaseMeta:  metav1.ObjectMeta{Namespace: *namespace, Name: fmt.Sprint(*leases, r.controller.number)},
		Client:     client,
		LockConfig: resourcelock.ResourceLockConfig{Identity: fmt.Sprint("replica-", r.number)},
	}
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock:          recordingLock{lease, r},
		LeaseDuration: leaseDuration,
		RenewDeadline: renewDeadline,
		RetryPeriod:   retryPeriod,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { onLeading() },
			OnStoppedLeading: func() { record("resign", r.controller.number, r.number) },
		},
	})
	if err != nil {
		return err
	}
	elector.Run(ctx)
	return nil
}

// recordingLock logs every successful update of a Lease. regent creates the Lease, so acquiring it is an update too.
type recordingLock struct {
	resourcelock.Interface
	replica *replica
}

func (lock recordingLock) Update(ctx context.Context, state resourcelock.LeaderElectionRecord) error {
	err := lock.Interface.Update(ctx, state)
	if err == nil {
		record("renew", lock.replica.controller.number, lock.replica.number)
	}
	return err
}
