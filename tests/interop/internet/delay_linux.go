// Delays packets in user space, because not every kernel has netem.

package main

import (
	"bytes"
	"flag"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// If this many packets wait, the device's own queue fills, and the kernel drops further ones.
const maxQueuedPackets = 1 << 14

type packet struct {
	dueAt time.Time
	data  []byte
}

// startDelay creates the TUN device "delay", which returns each packet to the kernel later.
func startDelay(args []string) {
	flags := flag.NewFlagSet("delay", flag.ExitOnError)
	delay := flags.Duration("by", 0, "the delay of each packet")
	socket := flags.String("socket", "delay.sock", "the Unix socket for requests")
	check(flags.Parse(args))

	meter := startMeter()
	serveRequests(*socket)

	// A second thread would have to be woken for each packet.
	runtime.GOMAXPROCS(1)

	device := createDevice("delay")
	queue := make(chan packet, maxQueuedPackets)
	go func() {
		buffer := make([]byte, 1<<16)
		for {
			length := must(device.Read(buffer))
			meter.count(buffer[:length])
			queue <- packet{time.Now().Add(*delay), bytes.Clone(buffer[:length])}
		}
	}()
	go func() {
		for next := range queue {
			time.Sleep(time.Until(next.dueAt))
			// A failed write is a lost packet.
			_, _ = device.Write(next.data)
		}
	}()
}

func createDevice(name string) *os.File {
	fd := must(unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK, 0))
	request := must(unix.NewIfreq(name))
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	check(unix.IoctlIfreq(fd, unix.TUNSETIFF, request))
	return os.NewFile(uintptr(fd), name)
}
