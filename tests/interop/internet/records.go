// Tells a test when the crowd has provider records, without a lookup that would take time itself.

package main

import (
	"context"
	"net/http"
	"time"

	"github.com/ipfs/go-cid"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	kbucket "github.com/libp2p/go-libp2p-kbucket"
	"github.com/libp2p/go-libp2p/core/peer"
)

const (
	// A CID counts as announced if half of this many closest live servers have a record.
	closestServers = 10

	pollEvery = 25 * time.Millisecond
)

// serveRecords responds to POST /announced/CID as soon as the CID is announced.
func serveRecords(servers []*dht.IpfsDHT) {
	http.HandleFunc("POST /announced/{cid}", func(_ http.ResponseWriter, request *http.Request) {
		ctx := request.Context()
		key := must(cid.Decode(request.PathValue("cid"))).Hash()
		closest := closestTo(key, servers)
		for ctx.Err() == nil && 2*countRecords(ctx, key, closest) < len(closest) {
			time.Sleep(pollEvery)
		}
	})
}

func closestTo(key []byte, servers []*dht.IpfsDHT) []*dht.IpfsDHT {
	var ids []peer.ID
	byID := map[peer.ID]*dht.IpfsDHT{}
	for _, server := range servers {
		ids = append(ids, server.PeerID())
		byID[server.PeerID()] = server
	}

	var sorted []*dht.IpfsDHT
	for _, id := range kbucket.SortClosestPeers(ids, kbucket.ConvertKey(string(key))) {
		sorted = append(sorted, byID[id])
	}
	return sorted[:min(closestServers, len(sorted))]
}

func countRecords(ctx context.Context, key []byte, servers []*dht.IpfsDHT) int {
	count := 0
	for _, server := range servers {
		if providers, _ := server.ProviderStore().GetProviders(ctx, key); len(providers) > 0 {
			count++
		}
	}
	return count
}
