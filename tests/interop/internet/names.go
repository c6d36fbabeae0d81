// Gives the crowd's servers DNS names, and runs the name server for them.

package main

import (
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	"github.com/multiformats/go-multibase"
	"golang.org/x/net/dns/dnsmessage"
)

const nameServer = "14.255.255.53:53"

// label returns the first label of a server's names, such as 14-3-0-1.
func label(address multiaddr.Multiaddr) string {
	return strings.ReplaceAll(must(address.ValueForProtocol(multiaddr.P_IP4)), ".", "-")
}

// autoTLSAddress returns the secure WebSocket address that a public Kubo announces. The crowd has
// no certificates, so a dial of it fails.
func autoTLSAddress(server peer.AddrInfo) multiaddr.Multiaddr {
	id := must(peer.ToCid(server.ID).StringOfBase(multibase.Base36))
	name := fmt.Sprintf("%s.%s.libp2p.direct", label(server.Addrs[0]), id)
	return multiaddr.StringCast("/dns4/" + name + "/tcp/4001/tls/ws")
}

// byName replaces an IPv4 address with a name, and leaves any other address as it is.
func byName(address multiaddr.Multiaddr) multiaddr.Multiaddr {
	if address[0].Code() != multiaddr.P_IP4 {
		return address
	}
	return multiaddr.StringCast("/dns4/" + label(address) + ".crowd.example.org").Encapsulate(address[1:])
}

// serveNames resolves every name whose first label spells an IPv4 address.
func serveNames() {
	socket := must(net.ListenPacket("udp", nameServer))
	go func() {
		buffer := make([]byte, 1<<16)
		for {
			length, client, err := socket.ReadFrom(buffer)
			check(err)

			var query dnsmessage.Message
			if query.Unpack(buffer[:length]) == nil && len(query.Questions) == 1 {
				// A failed write is a lost packet.
				_, _ = socket.WriteTo(must(resolve(query).Pack()), client)
			}
		}
	}()
}

func resolve(query dnsmessage.Message) *dnsmessage.Message {
	response := &dnsmessage.Message{
		Header:    dnsmessage.Header{ID: query.ID, Response: true, RecursionAvailable: true},
		Questions: query.Questions,
	}

	question := query.Questions[0]
	first, _, _ := strings.Cut(question.Name.String(), ".")
	ip, err := netip.ParseAddr(strings.ReplaceAll(first, "-", "."))
	if err != nil {
		response.RCode = dnsmessage.RCodeNameError
	} else if question.Type == dnsmessage.TypeA {
		response.Answers = []dnsmessage.Resource{{
			Header: dnsmessage.ResourceHeader{Name: question.Name, Class: question.Class, TTL: 300},
			Body:   &dnsmessage.AResource{A: ip.As4()},
		}}
	}
	return response
}
