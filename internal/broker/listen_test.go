package broker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"testing"
)

// fakeMachine is a network with given addresses, on which other processes hold some ports.
type fakeMachine struct {
	absent map[string]error // by IP address
	taken  []string
	open   []string // bound and not closed
	picked uint16   // the number of ports picked for port 0, from 1001
}

type fakeSocket struct {
	net.Listener
	machine *fakeMachine
	address netip.AddrPort
}

func (s fakeSocket) Addr() net.Addr { return net.TCPAddrFromAddrPort(s.address) }

func (s fakeSocket) Close() error {
	s.machine.open = slices.DeleteFunc(s.machine.open, func(a string) bool { return a == s.address.String() })
	return nil
}

func (m *fakeMachine) lookup(_ context.Context, host string) (ips []netip.Addr, err error) {
	if host != "multi" {
		return nil, &net.DNSError{Name: host, Err: "no such host"}
	}
	for _, ip := range []string{"fd00::1", "::ffff:10.0.0.1", "10.0.0.2", "10.0.0.1"} {
		ips = append(ips, netip.MustParseAddr(ip))
	}
	return ips, nil
}

func (m *fakeMachine) listen(address netip.AddrPort) (net.Listener, error) {
	if err := m.absent[address.Addr().String()]; err != nil {
		return nil, err
	}
	if address.Port() == 0 {
		m.picked++
		address = netip.AddrPortFrom(address.Addr(), 1000+m.picked)
	}
	if slices.Contains(slices.Concat(m.taken, m.open), address.String()) {
		return nil, syscall.EADDRINUSE
	}
	m.open = append(m.open, address.String())
	return fakeSocket{machine: m, address: address}, nil
}

func TestBindCoversEveryLocalAddress(t *testing.T) {
	for _, c := range []struct {
		list    string
		machine fakeMachine
		want    string // the open sockets and the main address, or the address that failed and why
	}{
		{"localhost:1", fakeMachine{}, "[127.0.0.1:1 [::1]:1] 127.0.0.1:1"},
		{"LOCALHOST.:0", fakeMachine{}, "[127.0.0.1:1001 [::1]:1001] 127.0.0.1:1001"},
		{"127.0.0.1:1", fakeMachine{}, "[127.0.0.1:1] 127.0.0.1:1"},
		{"localhost:0", fakeMachine{taken: []string{"[::1]:1001"}}, "[127.0.0.1:1002 [::1]:1002] 127.0.0.1:1002"},
		{"localhost:1", fakeMachine{absent: map[string]error{"::1": syscall.EADDRNOTAVAIL}}, "[127.0.0.1:1] 127.0.0.1:1"},
		{"localhost:1", fakeMachine{absent: map[string]error{"::1": syscall.EAFNOSUPPORT}}, "[127.0.0.1:1] 127.0.0.1:1"},
		{"localhost:0", fakeMachine{absent: map[string]error{"127.0.0.1": syscall.EADDRNOTAVAIL}}, "[[::1]:1001] [::1]:1001"},
		{"multi:1", fakeMachine{}, "[10.0.0.1:1 10.0.0.2:1 [fd00::1]:1] 10.0.0.1:1"},
		{"multi:1", fakeMachine{absent: map[string]error{"10.0.0.1": syscall.EADDRNOTAVAIL}}, "[10.0.0.2:1 [fd00::1]:1] 10.0.0.2:1"},
		{"10.0.0.1:1, 10.0.0.2:2", fakeMachine{}, "[10.0.0.1:1 10.0.0.2:2] 10.0.0.2:2"},
		{"127.0.0.1:1,localhost:1,[::1]:1", fakeMachine{}, "[127.0.0.1:1 [::1]:1] [::1]:1"},
		{"localhost:1,:1,[::]:1,10.0.0.1:2", fakeMachine{}, "[0.0.0.0:1 10.0.0.1:2] 10.0.0.1:2"},

		{"localhost:1", fakeMachine{taken: []string{"[::1]:1"}}, "[127.0.0.1:1] 127.0.0.1:1 without [::1]:1"},
		{"localhost:1", fakeMachine{absent: map[string]error{"::1": syscall.EACCES}}, "[127.0.0.1:1] 127.0.0.1:1 without [::1]:1"},
		{"multi:1", fakeMachine{taken: []string{"10.0.0.2:1"}}, "[10.0.0.1:1 [fd00::1]:1] 10.0.0.1:1 without 10.0.0.2:1"},

		{"localhost:1,[::1]:1", fakeMachine{taken: []string{"[::1]:1"}}, "[] [::1]:1: " + syscall.EADDRINUSE.Error()},
		{"localhost:1", fakeMachine{taken: []string{"127.0.0.1:1"}}, "[] 127.0.0.1:1: " + syscall.EADDRINUSE.Error()},
		{"localhost:0", fakeMachine{absent: map[string]error{"::1": syscall.EMFILE}}, "[] [::1]:1001: " + syscall.EMFILE.Error()},
		{"127.0.0.1:1,[::1]:1", fakeMachine{absent: map[string]error{"::1": syscall.EADDRNOTAVAIL}}, "[] [::1]:1: " + syscall.EADDRNOTAVAIL.Error()},
		{"127.0.0.1:1,typo:1", fakeMachine{}, "[] typo:1: lookup typo: no such host"},
	} {
		set, err := network{c.machine.lookup, c.machine.listen}.bind(t.Context(), KafkaListener, c.list)
		got := fmt.Sprint(c.machine.open, " ")
		if failed, ok := errors.AsType[*ListenError](err); ok {
			got += fmt.Sprintf("%s: %v", failed.Address, failed.Err)
		} else {
			got += set.Addr().String()
			for _, skipped := range set.skipped {
				got += " without " + skipped.Address
			}
		}
		if got != c.want {
			t.Errorf("bind(%q) = %s, want %s", c.list, got, c.want)
		}
	}
}

// Connections from all sockets arrive as *net.TCPConn, which sendfile needs, and Close frees all.
func TestListenerSetAcceptsOnEverySocket(t *testing.T) {
	set, err := systemNetwork().bind(t.Context(), KafkaListener, "localhost:0,127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer set.Close()
	addresses := SplitList(set.String())
	if len(addresses) < 2 {
		t.Fatalf("bound %v, want at least two addresses", addresses)
	}
	for _, address := range addresses {
		client, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		conn, err := set.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, ok := conn.(*net.TCPConn); !ok || conn.LocalAddr().String() != address {
			t.Errorf("accepted a %T on %v, want a *net.TCPConn on %s", conn, conn.LocalAddr(), address)
		}
	}
	if err := set.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := set.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close = %v, want %v", err, net.ErrClosed)
	}
	for _, socket := range set.sockets {
		if _, err := socket.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("%v: Accept after Close = %v, want %v", socket.Addr(), err, net.ErrClosed)
		}
	}
}
