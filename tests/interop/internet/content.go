// Lets the crowd's servers speak Bitswap, and makes them providers of new DAGs on request.

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ipfs/boxo/bitswap"
	"github.com/ipfs/boxo/bitswap/message"
	"github.com/ipfs/boxo/bitswap/network/bsnet"
	"github.com/ipfs/boxo/blockstore"
	"github.com/ipfs/boxo/ipld/merkledag"
	blocks "github.com/ipfs/go-block-format"
	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p/core/peer"
)

const (
	// A leaf fills one of boxo's messages, so a slow provider sends its leaves one by one.
	leafBytes = 16 << 10

	slowReadTime = 2 * time.Second
)

// store is a server's blocks. Reading one of those in slow takes a while.
type store struct {
	blockstore.Blockstore
	slow sync.Map
}

func (s *store) Get(ctx context.Context, key cid.Cid) (blocks.Block, error) {
	if _, isSlow := s.slow.Load(key); isSlow {
		time.Sleep(slowReadTime)
	}
	return s.Blockstore.Get(ctx, key)
}

// messageCounts has the number of Bitswap messages that the crowd has received from each peer.
type messageCounts struct{ byPeer sync.Map }

func (c *messageCounts) of(sender peer.ID) *atomic.Int64 {
	count, _ := c.byPeer.LoadOrStore(sender, new(atomic.Int64))
	return count.(*atomic.Int64)
}

func (c *messageCounts) MessageReceived(sender peer.ID, _ message.BitSwapMessage) {
	c.of(sender).Add(1)
}

func (c *messageCounts) MessageSent(peer.ID, message.BitSwapMessage) {}

// serveContent starts Bitswap on all servers, and handles the requests that concern it.
func serveContent(servers []*dht.IpfsDHT) {
	counts := &messageCounts{}
	var stores []*store
	for _, server := range servers {
		stores = append(stores, startBitswap(server, counts))
	}

	http.HandleFunc("POST /take/{peer}", func(response http.ResponseWriter, request *http.Request) {
		must(fmt.Fprint(response, counts.of(must(peer.Decode(request.PathValue("peer")))).Swap(0)))
	})

	var nProvided atomic.Int64
	http.HandleFunc("POST /provide/{kind}/{leaves}", func(response http.ResponseWriter, request *http.Request) {
		// The servers with even numbers keep their connections.
		n := 2 * (bootstrapServers + int(nProvided.Add(1))) % len(servers)
		root := stores[n].addDAG(request.PathValue("kind"), must(strconv.Atoi(request.PathValue("leaves"))))

		provider := peer.AddrInfo{ID: servers[n].PeerID(), Addrs: servers[n].Host().Addrs()}
		for _, server := range closestTo(root.Hash(), servers) {
			check(server.ProviderStore().AddProvider(request.Context(), root.Hash(), provider))
		}
		must(fmt.Fprint(response, root))
	})
}

func startBitswap(server *dht.IpfsDHT, counts *messageCounts) *store {
	stored := &store{Blockstore: blockstore.NewBlockstore(dssync.MutexWrap(datastore.NewMapDatastore()))}
	bitswap.New(context.Background(), bsnet.NewFromIpfsHost(server.Host()), nil, stored,
		bitswap.WithTracer(counts),
		bitswap.TaskWorkerCount(1),
		bitswap.EngineTaskWorkerCount(1),
		bitswap.EngineBlockstoreWorkerCount(2),
	)
	return stored
}

// addDAG stores a root with random leaves. The kind is "fast", "slow" or "root-only".
func (s *store) addDAG(kind string, nLeaves int) cid.Cid {
	root := &merkledag.ProtoNode{}
	for range nLeaves {
		data := make([]byte, leafBytes)
		must(rand.Read(data))
		leaf := merkledag.NewRawNode(data)
		check(root.AddNodeLink("", leaf))

		if kind == "slow" {
			s.slow.Store(leaf.Cid(), true)
		}
		if kind != "root-only" {
			check(s.Put(context.Background(), leaf))
		}
	}

	check(s.Put(context.Background(), root))
	return root.Cid()
}
