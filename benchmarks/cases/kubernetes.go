// The phases of kubernetes.py, with client-go: kubernetes SCENARIO KUBECONFIG
//
// It is built together with phases.go, which has the protocol.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
)

const (
	namespace = "default"
	// A phase fails if the server has not finished its work this long after the last request.
	timeout = 5 * time.Minute
)

// The pods are spread evenly over this many values of the label `tier`.
var tiers = scaled(50)

var ctx = context.Background()

func main() {
	config := must(clientcmd.BuildConfigFromFlags("", os.Args[2]))
	config.QPS = -1
	// controller-runtime and the components of Kubernetes speak protobuf.
	config.ContentType = "application/vnd.kubernetes.protobuf"
	client := must(kubernetes.NewForConfig(config))

	// Pods need this ServiceAccount, and no controller runs that would create it.
	account := &core.ServiceAccount{ObjectMeta: meta.ObjectMeta{Name: "default"}}
	_, err := client.CoreV1().ServiceAccounts(namespace).Create(ctx, account, meta.CreateOptions{})
	if err != nil && !errors.IsAlreadyExists(err) {
		log.Fatal(err)
	}

	scenarios := map[string]func(*kubernetes.Clientset){
		"api": api, "selectors": selectors, "watches": watches, "scheduler": scheduler,
	}
	scenarios[os.Args[1]](client)
}

// api writes and reads 1,500 pods that all differ, while one client watches them.
func api(client *kubernetes.Clientset) {
	count := scaled(1500)
	pods := client.CoreV1().Pods(namespace)
	created := make([]*core.Pod, count)

	// A server may end a watch that falls behind. So the watcher resumes, as an informer does.
	go func() {
		version := "0"
		for {
			for event := range must(pods.Watch(ctx, meta.ListOptions{ResourceVersion: version})).ResultChan() {
				version = "0"
				if pod, ok := event.Object.(*core.Pod); ok {
					version = pod.ResourceVersion
				}
			}
			time.Sleep(10 * time.Millisecond)
		}
	}()

	phase("create-pod", count, 16, func(i int) {
		pod := decode[core.Pod](podTemplate(i, 1))
		pod.Name = podName(i)
		created[i] = must(pods.Create(ctx, pod, meta.CreateOptions{}))
	})
	phase("update-pod", count, 16, func(i int) {
		created[i].Labels["seen"] = "yes"
		must(pods.Update(ctx, created[i], meta.UpdateOptions{}))
	})
	phase("patch-status", count, 16, func(i int) {
		patch := fmt.Sprintf(
			`{"status":{"phase":"Running","podIP":"10.1.%d.%d","conditions":[{"type":"Ready","status":"True"}]}}`,
			i/250, i%250+1)
		must(pods.Patch(ctx, podName(i), types.StrategicMergePatchType, []byte(patch), meta.PatchOptions{}, "status"))
	})
	phase("get-pod", 2*count, 16, func(i int) {
		must(pods.Get(ctx, podName(i%count), meta.GetOptions{}))
	})
	phase("list-by-label", scaled(400), 8, func(i int) {
		options := meta.ListOptions{LabelSelector: fmt.Sprintf("tier=t%d", i%tiers)}
		expectItems(count/tiers, len(must(pods.List(ctx, options)).Items))
	})
	phase("list-all", 20, 4, func(int) {
		expectItems(count, len(must(pods.List(ctx, meta.ListOptions{})).Items))
	})
	phase("list-as-table", 10, 2, func(int) {
		request := client.CoreV1().RESTClient().Get().Namespace(namespace).Resource("pods")
		table := must(request.SetHeader("Accept", "application/json;as=Table;v=v1;g=meta.k8s.io").DoRaw(ctx))
		expectItems(count, strings.Count(string(table), `"cells":`))
	})
	applyDeployment := func(i, version int) {
		name := fmt.Sprintf("a%d", i)
		body := fmt.Sprintf(`{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":%q},
			"spec":{"selector":{"matchLabels":{"app":%q}},"template":%s}}`, name, name, podTemplate(i, version))
		options := meta.PatchOptions{FieldManager: "load"}
		must(client.AppsV1().Deployments(namespace).Patch(ctx, name, types.ApplyPatchType, []byte(body), options))
	}
	phase("apply-new-deployment", scaled(500), 16, func(i int) {
		applyDeployment(i, 0)
	})
	phase("apply-changed-deployment", scaled(500), 16, func(i int) {
		applyDeployment(i, 1)
	})
	phase("delete-pod", count, 16, func(i int) {
		must(0, pods.Delete(ctx, podName(i), meta.DeleteOptions{}))
	})
}

// selectors reads single pods among 4,000 small ones, as kubelets and the operators of single applications do.
func selectors(client *kubernetes.Clientset) {
	count, watches := scaled(4000), scaled(2000)
	pods := client.CoreV1().Pods(namespace)
	allPods := client.CoreV1().Pods(meta.NamespaceAll)
	// kube-apiserver keeps changes for 75 s. If the pods take longer on a busy host, the resumes fail with 410.
	versionWithoutPods := must(allPods.List(ctx, meta.ListOptions{})).ResourceVersion
	// The nodes are scattered, because a resume ends at its first event, which must not always be an early one.
	onNode := func(i int) string { return fmt.Sprintf("spec.nodeName=n%d", i*997%count) }

	phase("create-small-pod", count, 16, func(i int) {
		pod := fmt.Sprintf(`{"metadata":{"name":%q,"labels":{"app":"a%d"}},
			"spec":{"nodeName":"n%d","containers":[{"name":"app","image":"example.com/app:1"}]}}`, podName(i), i, i)
		must(pods.Create(ctx, decode[core.Pod](pod), meta.CreateOptions{}))
	})
	phase("list-of-node", scaled(300), 8, func(i int) {
		options := meta.ListOptions{FieldSelector: onNode(i), ResourceVersion: "0"}
		expectItems(1, len(must(allPods.List(ctx, options)).Items))
	})
	phase("watch-list-of-node", scaled(300), 8, func(i int) {
		sendInitialEvents := true
		events := must(allPods.Watch(ctx, meta.ListOptions{
			FieldSelector:        onNode(i),
			SendInitialEvents:    &sendInitialEvents,
			ResourceVersionMatch: meta.ResourceVersionMatchNotOlderThan,
			AllowWatchBookmarks:  true,
		}))
		defer events.Stop()
		expectEvent(events, watch.Added)
		expectEvent(events, watch.Bookmark)
	})
	phase("resume-of-node", scaled(300), 8, func(i int) {
		events := must(allPods.Watch(ctx, meta.ListOptions{FieldSelector: onNode(i), ResourceVersion: versionWithoutPods}))
		defer events.Stop()
		expectEvent(events, watch.Added)
	})

	var modified atomic.Int64
	newestVersion := sync.OnceValue(func() string {
		return must(pods.List(ctx, meta.ListOptions{Limit: 1})).ResourceVersion
	})
	phase("open-watch", watches, 16, func(i int) {
		options := meta.ListOptions{LabelSelector: fmt.Sprintf("app=a%d", i), ResourceVersion: newestVersion()}
		events := must(pods.Watch(ctx, options))
		go func() {
			for event := range events.ResultChan() {
				if event.Type == watch.Modified {
					modified.Add(1)
				}
			}
		}()
	})
	patches := scaled(500)
	phase("patch-under-watches", patches, 16, func(i int) {
		patch := []byte(`{"metadata":{"annotations":{"seen":"yes"}}}`)
		must(pods.Patch(ctx, podName(i), types.MergePatchType, patch, meta.PatchOptions{}))
	}, func() {
		waitUntil("each patch has reached its watcher", time.Millisecond, func() bool { return modified.Load() == int64(patches) })
	})
}

// watches opens 1,000 watches of one client on the same objects, and then changes one object.
func watches(client *kubernetes.Clientset) {
	count, changes := scaled(1000), 100
	configMaps := client.CoreV1().ConfigMaps(namespace)
	created := must(configMaps.Create(ctx, &core.ConfigMap{ObjectMeta: meta.ObjectMeta{Name: "watched"}}, meta.CreateOptions{}))
	options := meta.ListOptions{ResourceVersion: created.ResourceVersion}
	must(configMaps.Watch(ctx, options)).Stop() // the first watch may build the server's cache

	received := make(chan struct{}, changes*count)
	phase("open-watch-in-turn", count, 1, func(int) {
		events := must(configMaps.Watch(ctx, options))
		go func() {
			for {
				expectEvent(events, watch.Modified)
				received <- struct{}{}
			}
		}()
	})
	change := func(number int) {
		patch := []byte(fmt.Sprintf(`{"data":{"change":"%d"}}`, number))
		must(configMaps.Patch(ctx, created.Name, types.MergePatchType, patch, meta.PatchOptions{}))
	}
	// An operation is one event of one watch. The next change waits for all of them, so that no events are batched.
	phase("event-for-each-watch", changes*count, 1, func(i int) {
		if i%count == 0 {
			change(i / count)
		}
		<-received
	})
	// Now the next change waits only for the response to the previous one, so a server may batch the events.
	phase("event-without-waiting", changes*count, 1, func(i int) {
		if i%count == 0 {
			change(changes + i/count)
		}
	}, func() {
		for i := 0; i < changes*count; i++ {
			<-received
		}
	})
}

// scheduler creates 1,000 nodes, and then applications of three replicas: first without constraints, then with spreading.
func scheduler(client *kubernetes.Clientset) {
	count, replicas := scaled(900), 3
	nodes := client.CoreV1().Nodes()
	pods := client.CoreV1().Pods(namespace)
	waitForBindings := func() {
		waitUntil("all pods are bound", 100*time.Millisecond, func() bool {
			return len(must(pods.List(ctx, meta.ListOptions{FieldSelector: "spec.nodeName=", Limit: 1})).Items) == 0
		})
	}

	phase("create-node", scaled(1000), 16, func(i int) {
		name := fmt.Sprintf("n%d", i)
		node := fmt.Sprintf(`{"metadata":{"name":%q,"labels":{"kubernetes.io/hostname":%q,"topology.kubernetes.io/zone":"z%d"}},
			"status":{"capacity":{"cpu":"%d","memory":"64Gi","pods":"110"},"conditions":[{"type":"Ready","status":"True"}]}}`,
			name, name, i%3, 8<<(i%4))
		must(nodes.Create(ctx, decode[core.Node](node), meta.CreateOptions{}))
		// Admission has tainted the node as not ready, and no controller runs that would remove the taint.
		must(nodes.Patch(ctx, name, types.MergePatchType, []byte(`{"spec":{"taints":null}}`), meta.PatchOptions{}))
	})
	phase("schedule-300-apps", count, 16, func(i int) {
		pod := decode[core.Pod](podTemplate(i/replicas, 1))
		pod.Name = podName(i)
		must(pods.Create(ctx, pod, meta.CreateOptions{}))
	}, waitForBindings)
	phase("schedule-300-spread-apps", count, 16, func(i int) {
		app := (count + i) / replicas
		pod := decode[core.Pod](podTemplate(app, 1))
		pod.Name = podName(count + i)
		selector := fmt.Sprintf(`"labelSelector":{"matchLabels":{"app":"a%d"}}`, app)
		pod.Spec.TopologySpreadConstraints = *decode[[]core.TopologySpreadConstraint](fmt.Sprintf(
			`[{"maxSkew":1,"topologyKey":"topology.kubernetes.io/zone","whenUnsatisfiable":"DoNotSchedule",%s}]`, selector))
		pod.Spec.Affinity = decode[core.Affinity](fmt.Sprintf(
			`{"podAntiAffinity":{"preferredDuringSchedulingIgnoredDuringExecution":
			[{"weight":1,"podAffinityTerm":{"topologyKey":"kubernetes.io/hostname",%s}}]}}`, selector))
		must(pods.Create(ctx, pod, meta.CreateOptions{}))
	}, waitForBindings)
}

// podTemplate returns the JSON of a pod of an application: two containers with variables, probes and volumes.
func podTemplate(app, version int) string {
	var containers []string
	for number, name := range []string{"app", "proxy"} {
		var variables []string
		for j := 0; j < 8; j++ {
			variables = append(variables, fmt.Sprintf(`{"name":"SETTING_%d_%d","value":"%d"}`, app%37, j, app*j))
		}
		containers = append(containers, fmt.Sprintf(`{"name":%q,"image":"example.com/%s-%d:%d","args":["--id=%d"],"env":[%s],
			"ports":[{"name":%q,"containerPort":%d}],
			"resources":{"requests":{"cpu":"%dm","memory":"%dMi"},"limits":{"memory":"1Gi"}},
			"readinessProbe":{"httpGet":{"path":"/ready","port":%q}},"livenessProbe":{"tcpSocket":{"port":%q}},
			"securityContext":{"runAsNonRoot":true,"capabilities":{"drop":["ALL"]}},
			"volumeMounts":[{"name":"config","mountPath":"/etc/app"},{"name":"tmp","mountPath":"/tmp"}]}`,
			name, name, app, version, app, strings.Join(variables, ","), name, 8000+number, 50+app%7*50, 64+app%11*64, name, name))
	}
	return fmt.Sprintf(`{"metadata":{"labels":{"app":"a%d","tier":"t%d"}},"spec":{"containers":[%s],
		"volumes":[{"name":"config","configMap":{"name":"a%d"}},{"name":"tmp","emptyDir":{}}]}}`,
		app, app%tiers, strings.Join(containers, ","), app)
}

func podName(i int) string {
	return fmt.Sprintf("p%d", i)
}

func decode[T any](source string) *T {
	value := new(T)
	return must(value, json.Unmarshal([]byte(source), value))
}

func expectEvent(events watch.Interface, expected watch.EventType) {
	select {
	case event := <-events.ResultChan():
		if event.Type != expected {
			log.Fatalf("a watch sent %q instead of %q: %v", event.Type, expected, event.Object)
		}
	case <-time.After(timeout):
		log.Fatalf("a watch has not sent %q", expected)
	}
}

func waitUntil(what string, interval time.Duration, isDone func() bool) {
	deadline := time.Now().Add(timeout)
	for !isDone() {
		if time.Now().After(deadline) {
			log.Fatalf("timed out waiting until %s", what)
		}
		time.Sleep(interval)
	}
}
