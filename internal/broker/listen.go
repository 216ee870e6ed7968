package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
)

// Listener names one of a broker's listeners.
type Listener string

// The listeners of a broker.
const (
	KafkaListener Listener = "kafka"
	PeerListener  Listener = "peer"
	HTTPListener  Listener = "http"
)

// ListenError reports that Start could not bind a listener.
type ListenError struct {
	Listener Listener
	Name     string // of a KafkaListener
	Address  string // the address that failed, which for a name may be one of its IP addresses
	Err      error
}

// Error implements error.
func (e *ListenError) Error() string { return fmt.Sprintf("%s listener: %v", e.Listener, e.Err) }

// Unwrap returns the error from net.Listen.
func (e *ListenError) Unwrap() error { return e.Err }

// portAttemptsMax limits the search for a port that is free on all addresses of a name.
const portAttemptsMax = 32

// network is the part of the machine's network that binding needs.
type network struct {
	lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	listen func(address netip.AddrPort) (net.Listener, error)
}

func systemNetwork() network {
	return network{
		lookup: func(ctx context.Context, host string) ([]netip.Addr, error) {
			return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		},
		listen: func(address netip.AddrPort) (net.Listener, error) { return net.Listen("tcp", address.String()) },
	}
}

// listen binds a list of addresses on this machine, and logs those that it has to leave out.
func (b *Broker) listen(ctx context.Context, name Listener, list string) (*listenerSet, error) {
	machine := systemNetwork()
	if b.cfg.Bind != nil {
		machine.listen = b.cfg.Bind
	}
	set, err := machine.bind(ctx, name, list)
	if err != nil {
		return nil, err
	}
	for _, skipped := range set.skipped {
		b.cfg.Logger.Warn("cannot listen on one of a name's addresses; clients that choose it do not reach this broker",
			"listener", name, "address", skipped.Address, "error", skipped.Err, "listening", set.String())
	}
	return set, nil
}

// bind binds every entry of a comma-separated list, or none. The error is a *ListenError.
func (n network) bind(ctx context.Context, name Listener, list string) (*listenerSet, error) {
	// Wildcards come first, since they cover the other addresses with the same port.
	var wildcards, others []string
	for _, address := range SplitList(list) {
		if host, _, _ := SplitAddress(address); isWildcard(host) {
			wildcards = append(wildcards, address)
		} else {
			others = append(others, address)
		}
	}
	set := newListenerSet()
	for _, address := range slices.Concat(wildcards, others) {
		bound, err := n.bindAddress(ctx, set, address)
		if err != nil {
			_ = set.Close()
			err.Listener = name
			return nil, err
		}
		if address == MainAddress(list) {
			set.main = bound
		}
	}
	return set, nil
}

// bindAddress adds the sockets for one HOST:PORT to set, and returns the address of the first.
func (n network) bindAddress(ctx context.Context, set *listenerSet, address string) (net.Addr, *ListenError) {
	host, port, err := SplitAddress(address)
	var ips []netip.Addr
	if err == nil {
		ips, err = n.resolve(ctx, host)
	}
	if err != nil {
		return nil, &ListenError{Address: address, Err: err}
	}
	for attempt, before := 1, len(set.sockets); ; attempt++ {
		bound, err := n.bindPort(set, ips, uint16(port))
		if err == nil || port != 0 || !errors.Is(err, syscall.EADDRINUSE) || attempt == portAttemptsMax {
			return bound, err
		}
		_ = set.closeFrom(before) // the port that was picked is taken on another address
	}
}

// bindPort binds one port on those of ips that this machine has. The first of them must succeed. If
// a fixed port fails on a later one, that goes to set.skipped: a process that holds only [::1]:PORT
// must not keep a broker from starting on 127.0.0.1.
func (n network) bindPort(set *listenerSet, ips []netip.Addr, port uint16) (net.Addr, *ListenError) {
	var first net.Addr
	var absent *ListenError
	fixed := port != 0
	for _, ip := range ips {
		address := netip.AddrPortFrom(ip, port)
		socket, ok := set.covering(address)
		if !ok {
			var err error
			if socket, err = n.listen(address); isAbsentAddress(err) {
				absent = cmp.Or(absent, &ListenError{Address: address.String(), Err: err})
				continue
			} else if err != nil && first != nil && fixed {
				set.skipped = append(set.skipped, &ListenError{Address: address.String(), Err: err})
				continue
			} else if err != nil {
				return nil, &ListenError{Address: address.String(), Err: err}
			}
			set.sockets = append(set.sockets, socket)
		}
		if first == nil {
			first, port = socket.Addr(), addressOf(socket).Port()
		}
	}
	if first == nil {
		return nil, absent
	}
	return first, nil
}

// resolve returns at least one IP address for host, IPv4 first. localhost means both loopback
// addresses whatever the hosts file says, since a client may have another resolver.
func (n network) resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if host == "" {
		return []netip.Addr{netip.IPv4Unspecified()}, nil
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	if strings.EqualFold(strings.TrimSuffix(host, "."), "localhost") {
		return []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}, nil
	}
	ips, err := n.lookup(ctx, host)
	if err != nil {
		return nil, err
	}
	if len(ips) == 0 {
		return nil, fmt.Errorf("lookup %s: no addresses", host)
	}
	for i, ip := range ips {
		ips[i] = ip.Unmap()
	}
	slices.SortStableFunc(ips, func(a, b netip.Addr) int { return cmp.Compare(a.BitLen(), b.BitLen()) })
	return ips, nil
}

// isAbsentAddress reports whether a bind failed because this machine lacks the address or its IP
// version. EINVAL is the result for a link-local address without a zone.
func isAbsentAddress(err error) bool {
	return errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.EAFNOSUPPORT) ||
		errors.Is(err, syscall.EPROTONOSUPPORT) || errors.Is(err, syscall.EINVAL)
}
