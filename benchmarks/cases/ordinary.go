// The twelve phases of ordinary.py, with etcd's Go client: ordinary ENDPOINT
//
// It is built together with phases.go, which has the protocol.
package main

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand"
	"os"

	etcd "go.etcd.io/etcd/client/v3"
)

var (
	pods       = scaled(100000)
	namespaces = scaled(200)
	// The pods of a namespace, and also the default page size of Kubernetes' clients.
	pageKeys = pods / namespaces
)

func main() {
	ctx := context.Background()
	client := must(etcd.New(etcd.Config{Endpoints: []string{os.Args[1]}}))
	get := func(key string, options ...etcd.OpOption) *etcd.GetResponse {
		return must(client.Get(ctx, key, options...))
	}

	phase("put-one-caller", scaled(5000), 1, func(i int) {
		must(client.Put(ctx, fmt.Sprintf("/small/%d", i%100), randomValue(256)))
	})
	phase("txn-100-puts", pods/100, 8, func(i int) {
		var puts []etcd.Op
		for j := 0; j < 100; j++ {
			puts = append(puts, etcd.OpPut(podKey(i*100+j), randomValue(1000)))
		}
		must(client.Txn(ctx).Then(puts...).Commit())
	})
	oldRevision := get("x").Header.Revision
	phase("get-then-swap-4k", scaled(15000), 32, func(int) {
		key := podKey(rand.Intn(pods))
		unchanged := etcd.Compare(etcd.ModRevision(key), "=", get(key).Kvs[0].ModRevision)
		must(client.Txn(ctx).If(unchanged).Then(etcd.OpPut(key, randomValue(4000))).Else(etcd.OpGet(key)).Commit())
	})
	phase("range-500", scaled(400), 8, func(i int) {
		expectItems(pageKeys, len(get(namespace(i), etcd.WithPrefix()).Kvs))
	})
	phase("range-500-keys-only", scaled(400), 8, func(i int) {
		expectItems(pageKeys, len(get(namespace(i), etcd.WithPrefix(), etcd.WithKeysOnly()).Kvs))
	})
	phase("page-at-old-revision", scaled(60), 4, func(i int) {
		page := get(namespace(i), etcd.WithRange("/registry/pods0"), etcd.WithLimit(int64(pageKeys)), etcd.WithRev(oldRevision))
		expectItems(pageKeys, len(page.Kvs))
		expectItems(pods-i*pageKeys, int(page.Count))
	})
	phase("count-100000", scaled(60), 4, func(int) {
		expectItems(pods, int(get("/registry/pods/", etcd.WithPrefix(), etcd.WithCountOnly()).Count))
	})
	phase("oldest-of-500", scaled(400), 8, func(i int) {
		expectItems(1, len(get(namespace(i), etcd.WithFirstCreate()...).Kvs))
	})
	phase("lease-put-revoke", scaled(5000), 32, func(i int) {
		lease := must(client.Grant(ctx, 60)).ID
		must(client.Put(ctx, fmt.Sprintf("/services/%d", i), "x", etcd.WithLease(lease)))
		must(client.Revoke(ctx, lease))
	})
	phase("put-100k-bytes", scaled(1000), 8, func(i int) {
		must(client.Put(ctx, fmt.Sprintf("/big/%d", i%20), randomValue(100000)))
	})
	phase("delete-500", scaled(100), 4, func(i int) {
		expectItems(pageKeys, int(must(client.Delete(ctx, namespace(i), etcd.WithPrefix())).Deleted))
	})
	phase("compact", 1, 1, func(int) {
		must(client.Compact(ctx, get("x").Header.Revision, etcd.WithCompactPhysical()))
	})
}

func namespace(i int) string {
	return fmt.Sprintf("/registry/pods/team-%03d/", i%namespaces)
}

// podKey scatters the keys with Knuth's multiplicative hash, because real keys are not created in sorted order.
func podKey(i int) string {
	return fmt.Sprintf("%sweb-%08x", namespace(i), uint32(i)*2654435761)
}

func randomValue(size int) string {
	raw := make([]byte, size/2)
	rand.Read(raw)
	return hex.EncodeToString(raw)
}
