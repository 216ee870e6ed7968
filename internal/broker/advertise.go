package broker

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// advertiseCheckTimeout limits the check of the advertised address.
	advertiseCheckTimeout = 5 * time.Second
	// metadataBytesMax limits a Metadata response without topics.
	metadataBytesMax = 1 << 20
)

var errNotBroker = errors.New("the response is not from a Kafka broker")

// checkAdvertised logs a warning if the advertised address does not lead to this broker. That is no
// error, because the address may be valid only from outside, as behind a NAT.
func (b *Broker) checkAdvertised(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, advertiseCheckTimeout)
	defer cancel()
	err := b.probeAdvertised(limited)
	if err == nil || ctx.Err() != nil {
		return
	}
	if limited.Err() != nil {
		err = fmt.Errorf("no response within %v", advertiseCheckTimeout)
	}
	b.cfg.Logger.Warn("advertised address does not lead to this broker from its own host",
		"advertised", b.advertised, "listening", b.kafka.String(), "error", err,
		"hint", "clients hang unless they reach this broker at that address; set --advertise to one at which they do")
}

func (b *Broker) probeAdvertised(ctx context.Context) error {
	// A response does not name its sender, but a node that is reached there advertises it too.
	for _, other := range b.core.Node.Brokers() {
		if other.ID != b.core.Node.NodeID() && net.JoinHostPort(other.Host, strconv.Itoa(int(other.Port))) == b.advertised {
			return fmt.Errorf("node %d advertises the same address", other.ID)
		}
	}
	if own, err := b.advertisesOwnSocket(ctx); own || err != nil {
		return err
	}
	resp, err := fetchMetadata(ctx, b.advertised)
	if err != nil {
		return err
	}
	if resp.ClusterID == nil || *resp.ClusterID != b.core.Node.ClusterID() {
		return errors.New("a broker of another cluster responded")
	}
	return nil
}

// advertisesOwnSocket reports whether the advertised address resolves to one on which the broker
// listens. No probe is needed then, which would show in the metrics and take a connection slot.
func (b *Broker) advertisesOwnSocket(ctx context.Context) (bool, error) {
	host, port, err := SplitAddress(b.advertised)
	if err != nil {
		return false, err
	}
	ips, err := systemNetwork().resolve(ctx, host)
	return slices.ContainsFunc(ips, func(ip netip.Addr) bool {
		socket, ok := b.kafka.covering(netip.AddrPortFrom(ip, uint16(port)))
		return ok && (addressOf(socket).Addr() == ip || isLocal(ip))
	}), err
}

// isLocal reports whether ip is known to be an address of this machine.
func isLocal(ip netip.Addr) bool {
	addresses, _ := net.InterfaceAddrs() // without them, the probe decides
	return ip.IsLoopback() || slices.ContainsFunc(addresses, func(address net.Addr) bool {
		prefix, err := netip.ParsePrefix(address.String())
		return err == nil && prefix.Addr() == ip
	})
}

// fetchMetadata asks the broker at address for its cluster ID.
func fetchMetadata(ctx context.Context, address string) (*kmsg.MetadataResponse, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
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
