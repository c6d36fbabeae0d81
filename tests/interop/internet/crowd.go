// Runs many servers of Kubo's DHT library in one process.

package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/libp2p/go-libp2p"
	asnutil "github.com/libp2p/go-libp2p-asn-util"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/test"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/relay"
	quic "github.com/libp2p/go-libp2p/p2p/transport/quic"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"
	"github.com/multiformats/go-multiaddr"
)

const (
	bootstrapServers = 4

	// A busy server closes a connection at this age.
	maxConnectionAge = time.Minute
)

// startCrowd starts the servers, and prints the addresses of a few for bootstrapping.
func startCrowd(args []string) {
	flags := flag.NewFlagSet("crowd", flag.ExitOnError)
	nLive := flags.Int("live", 100, "the number of servers that run")
	nDead := flags.Int("dead", 0, "the number of servers that exist only in routing tables")
	reservation := flags.Duration("reservation", time.Hour, "the lifetime of a relay reservation")
	socket := flags.String("socket", "crowd.sock", "the Unix socket for requests")
	check(flags.Parse(args))

	var servers []*dht.IpfsDHT
	var listed []peer.AddrInfo
	for n, addresses := range spread("14", "2a02", *nLive) {
		server := startServer(addresses, *reservation)
		servers = append(servers, server)
		listed = append(listed, peer.AddrInfo{ID: server.PeerID(), Addrs: addresses})
		// The other servers never close a connection, so a client's leaks stay visible.
		if n%2 == 1 {
			go trimConnections(server.Host())
		}
	}
	for _, addresses := range spread("15", "2a03", *nDead) {
		listed = append(listed, peer.AddrInfo{ID: must(test.RandPeerID()), Addrs: addresses})
	}

	for _, server := range servers {
		fillRoutingTable(server, listed)
	}
	serveNames()
	serveContent(servers)
	serveRecords(servers)
	serveRequests(*socket)

	for _, server := range listed[:bootstrapServers] {
		for _, address := range must(peer.AddrInfoToP2pAddrs(&server)) {
			fmt.Println(byName(address))
		}
	}
}

// spread returns the addresses of servers in an IPv4 /8 and an IPv6 /16. Kubo accepts only three
// servers from one IPv4 /16 or IPv6 autonomous system, and takes all unknown systems for one.
func spread(prefixV4, prefixV6 string, count int) [][]multiaddr.Multiaddr {
	var servers [][]multiaddr.Multiaddr
	isTaken := map[uint32]bool{0: true}
	for subnet := range 1 << 16 {
		n := len(servers)
		if n == count {
			return servers
		}

		ipv4 := fmt.Sprintf("%s.%d.%d.1", prefixV4, n%256, n/256)
		ipv6 := fmt.Sprintf("%s:%x::1", prefixV6, subnet)
		if system := asnutil.AsnForIPv6(net.ParseIP(ipv6)); !isTaken[system] {
			isTaken[system] = true
			servers = append(servers, append(transports("/ip4/"+ipv4), transports("/ip6/"+ipv6)...))
		}
	}
	panic(fmt.Sprintf("%s::/16 has fewer than %d autonomous systems", prefixV6, count))
}

func transports(ip string) []multiaddr.Multiaddr {
	return []multiaddr.Multiaddr{
		multiaddr.StringCast(ip + "/tcp/4001"),
		multiaddr.StringCast(ip + "/udp/4001/quic-v1"),
	}
}

// startServer starts a server that also offers AutoNAT and relaying, as a public Kubo does.
func startServer(listen []multiaddr.Multiaddr, reservation time.Duration) *dht.IpfsDHT {
	resources := relay.DefaultResources()
	resources.ReservationTTL = reservation

	server := must(libp2p.New(
		libp2p.ListenAddrs(listen...),
		libp2p.AddrsFactory(func([]multiaddr.Multiaddr) []multiaddr.Multiaddr { return listen }),
		libp2p.Transport(tcp.NewTCPTransport),
		libp2p.Transport(quic.NewTransport),
		libp2p.ForceReachabilityPublic(),
		libp2p.EnableNATService(),
		libp2p.EnableAutoNATv2(),
		libp2p.EnableRelayService(relay.WithResources(resources)),
		libp2p.ResourceManager(&network.NullResourceManager{}),
		// AutoNAT refuses UDP and IPv6 until the detectors have seen successful dials, and these
		// servers dial nobody by themselves.
		libp2p.UDPBlackHoleSuccessCounter(nil),
		libp2p.IPv6BlackHoleSuccessCounter(nil),
		libp2p.DisableMetrics(),
	))

	// A refresh would remove the dead servers, and connect all live ones to each other.
	return must(dht.New(context.Background(), server, dht.Mode(dht.ModeServer), dht.DisableAutoRefresh()))
}

// fillRoutingTable offers the peers in random order, so that full buckets differ between servers.
func fillRoutingTable(server *dht.IpfsDHT, listed []peer.AddrInfo) {
	for _, n := range rand.Perm(len(listed)) {
		other := listed[n]
		if other.ID == server.PeerID() {
			continue
		}
		if isAdded, _ := server.RoutingTable().TryAddPeer(other.ID, true, false); isAdded {
			server.Host().Peerstore().AddAddrs(other.ID, other.Addrs, peerstore.PermanentAddrTTL)
			server.Host().Peerstore().AddAddr(other.ID, autoTLSAddress(other), peerstore.PermanentAddrTTL)
		}
	}
}

// trimConnections imitates the connection manager of a busy server. It spares the peers that the
// relay has tagged for a reservation or a circuit.
func trimConnections(server host.Host) {
	for range time.Tick(maxConnectionAge / 4) {
		for _, connection := range server.Network().Conns() {
			info := server.ConnManager().GetTagInfo(connection.RemotePeer())
			usesRelay := info != nil && info.Tags["relay-reservation"]+info.Tags["relay-v2-hop"] > 0
			if !usesRelay && time.Since(connection.Stat().Opened) > maxConnectionAge {
				_ = connection.Close()
			}
		}
	}
}
