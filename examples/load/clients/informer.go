// Keeps all pods in the cache of a client-go informer: informer [json]
//
// It asks for protobuf, as the controllers of Kubernetes do. With the argument "json", it asks for JSON.
package main

import (
	"log"
	"os"

	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
)

func main() {
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	if err != nil {
		log.Fatal(err)
	}
	config.ContentType = "application/vnd.kubernetes.protobuf"
	if len(os.Args) > 1 && os.Args[1] == "json" {
		config.ContentType = "application/json"
	}
	factory := informers.NewSharedInformerFactory(kubernetes.NewForConfigOrDie(config), 0)
	factory.Core().V1().Pods().Informer().Run(make(chan struct{}))
}
