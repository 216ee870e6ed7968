package brokerproc

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

const (
	// The blocks cover ports 20000 to 31999, below the ephemeral range. Otherwise a client that
	// dials a restarting broker could be assigned that broker's port.
	lowestPort, blockPorts, blockCount = 20_000, 100, 120
	// blocksPerProcess leaves blocks for the other test processes on the machine.
	blocksPerProcess = 20
)

var loopback = [4]byte{127, 0, 0, 1}

var processPorts portPool

// FreeAddr returns a loopback HOST:PORT on which nothing listens. No other process that uses this
// package gets the same port while this one lives, and this process gets it again only after
// cycling through 2,000 ports. If an unrelated program takes the port, the broker exits with a
// bind error.
func FreeAddr() (string, error) { return processPorts.freeAddr() }

// portPool hands out TCP ports from blocks that it has reserved. The reservation is a UDP socket
// bound to the block's first port: it excludes other processes, whichever user runs them, does not
// conflict with TCP, and is released on exit.
type portPool struct {
	mu     sync.Mutex
	blocks []*net.UDPConn
	next   int // index into the ports of all blocks
}

func (p *portPool) freeAddr() (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var err error
	for range blocksPerProcess * blockPorts {
		if p.next == blocksPerProcess*blockPorts {
			p.next = 0
		}
		if p.next == len(p.blocks)*blockPorts {
			if err = p.reserveBlock(); err != nil {
				break
			}
		}
		port := p.blocks[p.next/blockPorts].LocalAddr().(*net.UDPAddr).Port + p.next%blockPorts
		p.next++
		if err = probePort(port); err == nil {
			return fmt.Sprint("127.0.0.1:", port), nil
		}
	}
	return "", fmt.Errorf("find a free port: %w", err)
}

func (p *portPool) reserveBlock() error {
	var err error
	for _, block := range rand.Perm(blockCount) {
		var lock *net.UDPConn
		if lock, err = net.ListenUDP("udp4", &net.UDPAddr{IP: loopback[:], Port: lowestPort + block*blockPorts}); err == nil {
			p.blocks = append(p.blocks, lock)
			return nil
		}
	}
	return fmt.Errorf("reserve a block of ports: %w", err)
}

// probePort checks that a TCP port can be bound. It holds off forks, because a child process would
// keep the probe's socket, and so the port, until its exec.
func probePort(port int) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	return errors.Join(
		// as net.Listen does
		syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1),
		syscall.Bind(fd, &syscall.SockaddrInet4{Addr: loopback, Port: port}),
		syscall.Close(fd))
}
