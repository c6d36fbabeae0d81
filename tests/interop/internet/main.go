// Internet runs the parts of the simulated public network that Linux and Kubo do not provide:
// the delay of the backbone, and hundreds of DHT servers. ../README.md describes its commands.
package main

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: internet delay|crowd [FLAGS]")
	}
	switch os.Args[1] {
	case "delay":
		startDelay(os.Args[2:])
	case "crowd":
		startCrowd(os.Args[2:])
	default:
		log.Fatalf("unknown command %q; use delay or crowd", os.Args[1])
	}
	fmt.Println("ready")

	// The input ends with the test, even if that is killed.
	must(io.Copy(io.Discard, os.Stdin))
}

// serveRequests serves the handlers that the command has registered.
func serveRequests(socket string) {
	listener := must(net.Listen("unix", socket))
	go func() { check(http.Serve(listener, nil)) }()
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
