// Counts what each machine sends to each other one, from the IPv4 packets on the backbone.

package main

import (
	"encoding/binary"
	"encoding/json"
	"net/http"
	"net/netip"
	"sync"
)

const (
	protocolTCP = 6
	protocolUDP = 17
	portDNS     = 53

	minIPHeader  = 20
	minTCPHeader = 20
	udpHeader    = 8

	flagSYN = 0x02
	flagACK = 0x10

	// A datagram that opens a QUIC connection is padded to this size.
	minQUICInitial = 1200
)

type traffic struct {
	Bytes      int `json:"bytes"`
	Packets    int `json:"packets"`
	Dials      int `json:"dials"`
	DNSQueries int `json:"dns_queries"`
}

// dial identifies a handshake, so that its retransmissions are not counted.
type dial struct {
	from, to netip.Addr
	id       string
}

type meter struct {
	mutex sync.Mutex
	sent  map[netip.Addr]map[netip.Addr]traffic
	dials map[dial]bool
}

// startMeter responds to POST /take/IP with what that machine has sent since the last such request.
func startMeter() *meter {
	m := &meter{sent: map[netip.Addr]map[netip.Addr]traffic{}, dials: map[dial]bool{}}
	http.HandleFunc("POST /take/{ip}", func(response http.ResponseWriter, request *http.Request) {
		check(json.NewEncoder(response).Encode(m.take(netip.MustParseAddr(request.PathValue("ip")))))
	})
	return m
}

func (m *meter) take(from netip.Addr) map[netip.Addr]traffic {
	m.mutex.Lock()
	defer m.mutex.Unlock()

	sent := m.sent[from]
	m.sent[from] = map[netip.Addr]traffic{}
	if sent == nil {
		return map[netip.Addr]traffic{}
	}
	return sent
}

// count ignores the machines that nobody has asked about.
func (m *meter) count(packet []byte) {
	if len(packet) < minIPHeader || packet[0]>>4 != 4 {
		return
	}
	from := netip.AddrFrom4([4]byte(packet[12:16]))
	to := netip.AddrFrom4([4]byte(packet[16:20]))
	protocol := packet[9]
	segment := packet[4*(packet[0]&0x0f):]

	m.mutex.Lock()
	defer m.mutex.Unlock()
	if m.sent[from] == nil {
		return
	}

	sum := m.sent[from][to]
	sum.Bytes += len(packet)
	sum.Packets++
	if len(segment) >= udpHeader && binary.BigEndian.Uint16(segment[2:]) == portDNS {
		sum.DNSQueries++
	} else if id, isDial := handshakeID(protocol, segment); isDial && !m.dials[dial{from, to, id}] {
		m.dials[dial{from, to, id}] = true
		sum.Dials++
	}
	m.sent[from][to] = sum
}

// handshakeID returns the ports and the sequence number of a TCP SYN, or the source connection ID
// of a QUIC Initial.
func handshakeID(protocol byte, segment []byte) (string, bool) {
	if protocol == protocolTCP && len(segment) >= minTCPHeader {
		return string(segment[:8]), segment[13]&(flagSYN|flagACK) == flagSYN
	}
	if protocol != protocolUDP || len(segment) < udpHeader+minQUICInitial {
		return "", false
	}

	quic := segment[udpHeader:]
	isInitial := quic[0]&0xb0 == 0x80
	source := quic[6+int(quic[5]):]
	return string(source[1 : 1+int(source[0])]), isInitial
}
