package broker

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// SplitList splits a comma-separated list of addresses. The result has at least one element.
func SplitList(list string) []string {
	addresses := strings.Split(list, ",")
	for i, address := range addresses {
		addresses[i] = strings.TrimSpace(address)
	}
	return addresses
}

// MainAddress returns the address that stands for a list in logs and defaults: the last one, as
// for a flag that takes one value.
func MainAddress(list string) string {
	addresses := SplitList(list)
	return addresses[len(addresses)-1]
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

// CheckAddresses checks the syntax of HOST:PORT addresses.
func CheckAddresses(addresses ...string) error {
	for _, address := range addresses {
		host, _, err := SplitAddress(address)
		if err == nil && host != "" {
			err = metadata.CheckHost(host)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// IsPublic reports whether other machines may reach a HOST:PORT.
func IsPublic(address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err != nil || host != "localhost" && !net.ParseIP(host).IsLoopback()
}

// isWildcard reports whether host stands for all addresses of the machine.
func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// advertisedAddress resolves Config.Advertise for a listener that is bound to bound.
func advertisedAddress(address string, bound net.Addr) (host string, port int32, err error) {
	if host, port, err = SplitAddress(address); err != nil {
		return "", 0, err
	}
	if port == 0 {
		_, port, err = SplitAddress(bound.String())
	}
	if err == nil && isWildcard(host) {
		if host, err = os.Hostname(); err != nil {
			err = fmt.Errorf("get hostname (set --advertise instead): %w", err)
		}
	}
	return host, port, err
}

const (
	// advertiseCheckTimeout limits the check of the advertised address.
	advertiseCheckTimeout = 5 * time.Second
	// metadataBytesMax limits a Metadata response without topics.
	metadataBytesMax = 1 << 20
)

var errNotBroker = errors.New("the response is not from a Kafka broker")

// checkAdvertised logs a warning if the advertised address does not lead to the listener. That is no
// error, because the address may be valid only from outside, as behind a NAT.
func (b *Broker) checkAdvertised(ctx context.Context, l *kafkaListener) {
	limited, cancel := context.WithTimeout(ctx, advertiseCheckTimeout)
	defer cancel()
	err := b.probeAdvertised(limited, l)
	if err == nil || ctx.Err() != nil {
		return
	}
	if limited.Err() != nil {
		err = fmt.Errorf("no response within %v", advertiseCheckTimeout)
	}
	flag := "--advertise"
	if l.config.Name != DefaultListener {
		flag = "--listener " + l.config.Name + ".advertise"
	}
	b.cfg.Logger.Warn("advertised address does not lead to this broker from its own host",
		"advertised", l.advertisedAddress(), "listening", l.sockets.String(), "error", err,
		"hint", "clients hang unless they reach this broker at that address; set "+flag+" to one at which they do")
}

func (b *Broker) probeAdvertised(ctx context.Context, l *kafkaListener) error {
	// A response does not name its sender, but a node that is reached there advertises it too.
	for _, other := range b.core.Node.Brokers() {
		other, ok := other.At(l.config.Name)
		if ok && other.ID != b.core.Node.NodeID() && joinAddress(other.Host, other.Port) == l.advertisedAddress() {
			return fmt.Errorf("node %d advertises the same address", other.ID)
		}
	}
	// The broker's own socket needs no probe, which would show in the metrics and take a slot.
	ips, err := systemNetwork().resolve(ctx, l.advertised.Host)
	if err != nil || l.listensOn(ips, l.advertised.Port) {
		return err
	}
	for _, other := range b.kafka {
		if other.listensOn(ips, l.advertised.Port) {
			return fmt.Errorf("the address is that of listener %s", other.config.Name)
		}
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", l.advertisedAddress())
	if err != nil {
		return err
	}
	defer conn.Close()
	if l.config.protocol() != "PLAINTEXT" {
		return nil // the broker has no credentials for a request
	}
	resp, err := fetchMetadata(ctx, conn)
	if err != nil {
		return err
	}
	if resp.ClusterID == nil || *resp.ClusterID != b.core.Node.ClusterID() {
		return errors.New("a broker of another cluster responded")
	}
	return nil
}

// listensOn reports whether the listener has a socket for the port on one of ips.
func (l *kafkaListener) listensOn(ips []netip.Addr, port int32) bool {
	return slices.ContainsFunc(ips, func(ip netip.Addr) bool {
		socket, ok := l.sockets.covering(netip.AddrPortFrom(ip, uint16(port)))
		return ok && (addressOf(socket).Addr() == ip || isLocal(ip))
	})
}

// isLocal reports whether ip is known to be an address of this machine.
func isLocal(ip netip.Addr) bool {
	addresses, _ := net.InterfaceAddrs() // without them, the probe decides
	return ip.IsLoopback() || slices.ContainsFunc(addresses, func(address net.Addr) bool {
		prefix, err := netip.ParsePrefix(address.String())
		return err == nil && prefix.Addr() == ip
	})
}

// fetchMetadata asks a broker for its cluster ID.
func fetchMetadata(ctx context.Context, conn net.Conn) (*kmsg.MetadataResponse, error) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	const version, correlationID = 4, 1 // every broker since Kafka 0.11 has this version
	req := &kmsg.MetadataRequest{Version: version, Topics: []kmsg.MetadataRequestTopic{}}
	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID("oncemq-advertise-check"))
	if _, err := conn.Write(formatter.AppendRequest(nil, req, correlationID)); err != nil {
		return nil, err
	}
	var header [8]byte // size and correlation ID
	if _, err := io.ReadFull(conn, header[:]); err != nil {
		return nil, fmt.Errorf("read response: %w", err)
	}
	size := binary.BigEndian.Uint32(header[:])
	if size < 4 || size > metadataBytesMax || binary.BigEndian.Uint32(header[4:]) != correlationID {
		return nil, errNotBroker
	}
	body := make([]byte, size-4)
	if _, err := io.ReadFull(conn, body); err != nil {
		return nil, fmt.Errorf("read response: %w", err)
	}
	resp := &kmsg.MetadataResponse{Version: version}
	if resp.ReadFrom(body) != nil {
		return nil, errNotBroker
	}
	return resp, nil
}
