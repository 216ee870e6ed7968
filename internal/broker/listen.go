package broker

import (
	"fmt"
	"net"
	"os"
	"strconv"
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
	Address  string
	Err      error
}

// Error implements error.
func (e *ListenError) Error() string { return fmt.Sprintf("%s listener: %v", e.Listener, e.Err) }

// Unwrap returns the error from net.Listen.
func (e *ListenError) Unwrap() error { return e.Err }

func listen(name Listener, address string) (net.Listener, error) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, &ListenError{Listener: name, Address: address, Err: err}
	}
	return l, nil
}

// SplitAddress parses HOST:PORT. The host may be empty and the port may be 0.
func SplitAddress(address string) (host string, port int32, err error) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, fmt.Errorf("%q is not HOST:PORT", address)
	}
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("%q has an invalid port: must be from 0 to 65535", address)
	}
	return host, int32(n), nil
}

// advertisedAddress resolves Config.Advertise for a listener that is bound to bound.
func advertisedAddress(address string, bound net.Addr) (host string, port int32, err error) {
	if host, port, err = SplitAddress(address); err != nil {
		return "", 0, err
	}
	if port == 0 {
		_, port, err = SplitAddress(bound.String())
	}
	if ip := net.ParseIP(host); err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
		if host, err = os.Hostname(); err != nil {
			err = fmt.Errorf("get hostname (set --advertise instead): %w", err)
		}
	}
	return host, port, err
}
