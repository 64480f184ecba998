// The phases of fleet.py, with client-go: fleet first|restarted KUBECONFIG
//
// The certificates and keys of the informers, such as node-0.crt and cluster-0.key, are beside KUBECONFIG.
// It is built together with phases.go, which has the protocol.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	typed "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

const (
	namespace   = "default"
	clusterWide = 10 // the informers without a selector
	// A phase fails if the informers lack something this long after the last request.
	timeout = 3 * time.Minute
)

var (
	nodes   = scaled(500)
	pods    = scaled(2000)
	patches = scaled(300)
	ctx     = context.Background()
)

func main() {
	// client-go would print two lines for each failure; `synchronize` prints a summary. The package log keeps the old file.
	os.Stderr = must(os.OpenFile(os.DevNull, os.O_WRONLY, 0))
	if os.Args[1] == "restarted" {
		newFleet().synchronize("list")
		return
	}
	createPods()
	f := newFleet()
	f.synchronize("watch-list")
	phase("patch-status", patches, 16, func(i int) {
		patchStatus(f.clients[i%nodes], i, false)
	}, func() {
		waitFor("updates", &f.updated, patches*(1+clusterWide))
	})
}

// fleet has an informer for the pods of each node, followed by the cluster-wide ones.
type fleet struct {
	clients   []*typed.CoreV1Client
	informers []cache.Controller
	// The sums over all informers.
	added, updated, watching atomic.Int64

	mutex    sync.Mutex
	failures map[string]int // the requests that have failed, by error
}

func newFleet() *fleet {
	f := &fleet{failures: map[string]int{}}
	for i := 0; i < nodes; i++ {
		f.addInformer(nodeName(i), fields.OneTermEqualSelector("spec.nodeName", nodeName(i)))
	}
	for i := 0; i < clusterWide; i++ {
		f.addInformer(fmt.Sprint("cluster-", i), fields.Everything())
	}
	return f
}

// addInformer adds an informer. It has its own connection, because it has its own certificate.
func (f *fleet) addInformer(name string, selector fields.Selector) {
	directory := filepath.Dir(os.Args[2])
	config := loadConfig()
	config.BearerToken = ""
	config.TLSClientConfig = rest.TLSClientConfig{
		CAFile:   filepath.Join(directory, "ca.crt"),
		CertData: must(os.ReadFile(filepath.Join(directory, name+".crt"))),
		KeyData:  must(os.ReadFile(filepath.Join(directory, name+".key"))),
	}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return &observer{fleet: f, next: next} })
	client := must(typed.NewForConfig(config))

	source := cache.NewListWatchFromClient(client.RESTClient(), "pods", meta.NamespaceAll, selector)
	_, informer := cache.NewInformer(source, &core.Pod{}, 0, cache.ResourceEventHandlerFuncs{
		AddFunc: func(any) { f.added.Add(1) },
		UpdateFunc: func(before, now any) {
			if before.(*core.Pod).ResourceVersion != now.(*core.Pod).ResourceVersion {
				f.updated.Add(1)
			}
		},
	})
	f.clients = append(f.clients, client)
	f.informers = append(f.informers, informer)
}

// synchronize is a phase that starts all informers at once. It lasts until each has its pods and an open watch.
func (f *fleet) synchronize(name string) {
	phase(name, 1, 1, func(int) {
		for _, informer := range f.informers {
			go informer.Run(nil)
		}
		waitFor("pods", &f.added, pods*(1+clusterWide))
		waitFor("watches", &f.watching, len(f.informers))

		f.mutex.Lock()
		defer f.mutex.Unlock()
		for failure, count := range f.failures {
			log.Printf("%s: %d requests ended with: %s", name, count, failure)
		}
	})
}

// observer is the transport of one informer. It reports the first open watch and each failure to the fleet.
type observer struct {
	fleet      *fleet
	next       http.RoundTripper
	firstWatch sync.Once
}

func (o *observer) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := o.next.RoundTrip(request)
	o.fleet.mutex.Lock()
	defer o.fleet.mutex.Unlock()
	query := request.URL.Query()
	switch {
	case err != nil:
		o.fleet.failures[err.Error()]++
	case response.StatusCode != http.StatusOK:
		o.fleet.failures[response.Status]++
	case query.Has("watch"):
		o.firstWatch.Do(func() { o.fleet.watching.Add(1) })
	case request.Method == http.MethodGet && os.Args[1] == "first":
		o.fleet.failures["a plain list instead of a watch-list"]++
	}
	return response, err
}

func waitFor(what string, counter *atomic.Int64, expected int) {
	deadline := time.Now().Add(timeout)
	for int(counter.Load()) != expected {
		if time.Now().After(deadline) {
			log.Fatalf("the informers have %d %s instead of %d", counter.Load(), what, expected)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func loadConfig() *rest.Config {
	config := must(clientcmd.BuildConfigFromFlags("", os.Args[2]))
	config.QPS = -1
	config.ContentType = "application/vnd.kubernetes.protobuf"
	return config
}

func createPods() {
	admin := must(typed.NewForConfig(loadConfig()))
	// Pods need this ServiceAccount, and no controller runs that would create it.
	account := &core.ServiceAccount{ObjectMeta: meta.ObjectMeta{Name: "default"}}
	_, err := admin.ServiceAccounts(namespace).Create(ctx, account, meta.CreateOptions{})
	if err != nil && !errors.IsAlreadyExists(err) {
		log.Fatal(err)
	}
	phase("create", pods, 16, func(i int) {
		must(admin.Pods(namespace).Create(ctx, buildPod(i), meta.CreateOptions{}))
		patchStatus(admin, i, true)
	})
}

var containerNames = []string{"app", "proxy"}

func nodeName(i int) string { return fmt.Sprint("node-", i) }
func podName(i int) string  { return fmt.Sprint("pod-", i) }

// buildPod returns one of the ten pods of an application.
func buildPod(i int) *core.Pod {
	app := i / 10
	var containers []string
	for position, name := range containerNames {
		var variables []string
		for j := 0; j < 8; j++ {
			variables = append(variables, fmt.Sprintf(`{"name": "SETTING_%d_%d", "value": "%d"}`, i%37, j, app*j))
		}
		containers = append(containers, fmt.Sprintf(`{
			"name": %[1]q, "image": "example.com/%[1]s-%[2]d:1", "env": [%[3]s],
			"ports": [{"name": %[1]q, "containerPort": %[4]d}],
			"resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
			"readinessProbe": {"httpGet": {"path": "/ready", "port": %[1]q}},
			"volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}]
		}`, name, app, strings.Join(variables, ","), 8000+position))
	}
	text := fmt.Sprintf(`{
		"metadata": {"name": %q, "labels": {"app": "app-%d"}},
		"spec": {"nodeName": %q, "containers": [%s], "volumes": [{"name": "tmp", "emptyDir": {}}]}
	}`, podName(i), app, nodeName(i%nodes), strings.Join(containers, ","))
	pod := new(core.Pod)
	return must(pod, json.Unmarshal([]byte(text), pod))
}

// patchStatus reports a running pod, as its kubelet would.
func patchStatus(client *typed.CoreV1Client, i int, isReady bool) {
	now := meta.Now()
	ready := core.ConditionFalse
	if isReady {
		ready = core.ConditionTrue
	}
	status := core.PodStatus{
		Phase:     core.PodRunning,
		HostIP:    "10.0.0.1",
		PodIP:     fmt.Sprintf("10.1.%d.%d", i/250, i%250+1),
		StartTime: &now,
		Conditions: []core.PodCondition{
			{Type: core.PodScheduled, Status: core.ConditionTrue, LastTransitionTime: now},
			{Type: "PodReadyToStartContainers", Status: core.ConditionTrue, LastTransitionTime: now},
			{Type: core.PodInitialized, Status: core.ConditionTrue, LastTransitionTime: now},
			{Type: core.ContainersReady, Status: ready, LastTransitionTime: now},
			{Type: core.PodReady, Status: ready, LastTransitionTime: now},
		},
	}
	for _, name := range containerNames {
		status.ContainerStatuses = append(status.ContainerStatuses, core.ContainerStatus{
			Name:        name,
			Ready:       isReady,
			Image:       fmt.Sprintf("example.com/%s:1", name),
			ImageID:     fmt.Sprintf("example.com/%s@sha256:%064x", name, i/10),
			ContainerID: fmt.Sprintf("containerd://%064x", i),
			State:       core.ContainerState{Running: &core.ContainerStateRunning{StartedAt: now}},
		})
	}
	patch := must(json.Marshal(map[string]any{"status": status}))
	options := meta.PatchOptions{FieldManager: "kubelet"}
	must(client.Pods(namespace).Patch(ctx, podName(i), types.StrategicMergePatchType, patch, options, "status"))
}
