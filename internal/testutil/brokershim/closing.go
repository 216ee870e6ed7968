package brokershim

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// closingNodeID is the ID of the node that closes connections.
const closingNodeID = 99

// ClosingNodePlaces has the places in which a client can meet a node that closes each connection, as
// one that waits for its admission does. Each function adds such a node to a single broker until the
// test ends, and returns the bootstrap list.
var ClosingNodePlaces = map[string]func(t testing.TB, broker string) string{
	"bootstrap list": addToBootstrapList,
	"metadata":       addToMetadata,
}

// StartClosingNode runs a node that closes each connection, and returns its entry for the metadata.
// It first reads a request, so that the client sees EOF and never a reset.
func StartClosingNode(t testing.TB) kmsg.MetadataResponseBroker {
	listener := kafkatest.Listen(t, func(conn net.Conn) {
		defer conn.Close()
		_, _ = readFrame(conn)
	})

	addr := listener.Addr().(*net.TCPAddr)
	return kmsg.MetadataResponseBroker{NodeID: closingNodeID, Host: addr.IP.String(), Port: int32(addr.Port)}
}

func addToBootstrapList(t testing.TB, broker string) string {
	node := StartClosingNode(t)
	return fmt.Sprintf("%s:%d,%s", node.Host, node.Port, broker)
}

// addToMetadata makes the closing node the only one in the first metadata of each bootstrap
// connection. Among several nodes, a client would pick it only by chance.
func addToMetadata(t testing.TB, broker string) string {
	node := StartClosingNode(t)
	bootstrap := kafkatest.Listen(t, func(client net.Conn) {
		defer client.Close()
		context.AfterFunc(t.Context(), func() { _ = client.Close() })

		upstream, err := net.Dial("tcp", broker)
		if err != nil {
			return
		}
		defer upstream.Close()
		relayListingFirst(t, client, upstream, node)
	})
	return bootstrap.Addr().String()
}

// relayListingFirst forwards requests and responses until a connection ends. It passes the first
// Metadata response through listOnly.
func relayListingFirst(t testing.TB, client, broker net.Conn, node kmsg.MetadataResponseBroker) {
	for listed := false; ; {
		request, err := readFrame(client)
		if err != nil {
			return
		}
		writeFrame(broker, request)
		response, err := readFrame(broker)
		if err != nil {
			return
		}

		if key := kmsg.Key(binary.BigEndian.Uint16(request)); key == kmsg.Metadata && !listed {
			version := int16(binary.BigEndian.Uint16(request[2:]))
			response = listOnly(t, response, version, node)
			listed = true
		}
		writeFrame(client, response)
	}
}

// listOnly replaces the nodes in a Metadata response, unless it has topics, which need their leaders.
func listOnly(t testing.TB, frame []byte, version int16, node kmsg.MetadataResponseBroker) []byte {
	metadata := &kmsg.MetadataResponse{Version: version}
	headerBytes := 4
	if kafkatest.HasHeaderTags(metadata) {
		headerBytes++
	}
	if err := metadata.ReadFrom(frame[headerBytes:]); err != nil {
		t.Errorf("decode the Metadata response: %v", err)
	}

	if len(metadata.Topics) == 0 {
		metadata.Brokers = []kmsg.MetadataResponseBroker{node}
	}
	return metadata.AppendTo(frame[:headerBytes:headerBytes])
}

func readFrame(conn net.Conn) ([]byte, error) {
	var size uint32
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	frame := make([]byte, size)
	_, err := io.ReadFull(conn, frame)
	return frame, err
}

// writeFrame leaves it to the next read to notice an error.
func writeFrame(conn net.Conn, frame []byte) {
	size := binary.BigEndian.AppendUint32(nil, uint32(len(frame)))
	_, _ = conn.Write(append(size, frame...))
}
