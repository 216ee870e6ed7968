package producer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

const (
	// clusterIDVersion is the version of Metadata with which a connection asks for the cluster ID.
	clusterIDVersion = 4
	// clusterIDResponseBytesMax limits that response, which lists only the brokers.
	clusterIDResponseBytesMax = 1 << 20
)

// checkPin returns an error that wraps producerconfig.ErrPinned if batches must not be written now. pin
// may be nil.
func checkPin(pin *producerconfig.Pin, batches []*recordBatch) error {
	if pin == nil {
		return nil
	}

	for _, b := range batches {
		if b.partition.topic.id != pin.TopicID {
			return fmt.Errorf("%w: the topic has another ID", producerconfig.ErrPinned)
		}
	}
	if pin.Expired() {
		return fmt.Errorf("%w: the time for sending these records has passed", producerconfig.ErrPinned)
	}
	return nil
}

// pinnedCluster closes every connection to another cluster than that of Options.Pin. A request names its
// topic by ID, but a restored or forked cluster has the same topic IDs, and may have the same addresses.
type pinnedCluster struct{ sender *sender }

// OnBrokerConnect implements kgo.HookBrokerConnect. franz-go calls it after the login, and uses the
// connection only afterward.
func (p pinnedCluster) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, conn net.Conn, err error) {
	if err != nil {
		return
	}

	s := p.sender
	id, err := askClusterID(conn, s.config)
	if err == nil && id == s.options.Pin.ClusterID {
		return
	}
	_ = conn.Close() // the request fails either way

	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.problem = fmt.Errorf("ask broker %s for the cluster ID: %w", addressOf(broker), err)
		return
	}
	s.abort(fmt.Errorf("%w: broker %s belongs to cluster %q, not to %q", producerconfig.ErrPinned, addressOf(broker), id, s.options.Pin.ClusterID))
}

// askClusterID sends a Metadata request on a connection that has no other in flight.
func askClusterID(conn net.Conn, config *producerconfig.Config) (string, error) {
	if err := conn.SetReadDeadline(time.Now().Add(config.RequestTimeout)); err != nil {
		return "", err
	}

	request := &kmsg.MetadataRequest{Version: clusterIDVersion, Topics: []kmsg.MetadataRequestTopic{}}
	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID(config.ClientID))
	if _, err := conn.Write(formatter.AppendRequest(nil, request, 0)); err != nil {
		return "", err
	}

	var length [wire.LengthSize]byte
	if _, err := io.ReadFull(conn, length[:]); err != nil {
		return "", err
	}
	size := binary.BigEndian.Uint32(length[:])
	if size > clusterIDResponseBytesMax {
		return "", fmt.Errorf("unexpected frame of %d bytes", size)
	}
	frame := kbin.Reader{Src: make([]byte, size)}
	if _, err := io.ReadFull(conn, frame.Src); err != nil {
		return "", err
	}

	frame.Int32() // the correlation ID
	response := kmsg.MetadataResponse{Version: clusterIDVersion}
	if err := response.ReadFrom(frame.Src); err != nil {
		return "", err
	}
	if response.ClusterID == nil {
		return "", errors.New("the broker has none")
	}
	return *response.ClusterID, conn.SetReadDeadline(time.Time{})
}
