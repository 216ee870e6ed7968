package producer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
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

// checkPin returns an error if a produce request must not be written. Unless the connection has
// merely failed, the error wraps producerconfig.ErrPinned.
//
// A request names its topic by ID, but a restored or forked cluster has the same topic IDs, and may
// have the same addresses. So each connection also asks for the cluster ID, before its first
// request.
func (c *conn) checkPin(r produceRequest) error {
	pin := c.options.Pin
	if pin == nil {
		return nil
	}

	for partition := range r.batches {
		if partition.topicID != pin.TopicID {
			return fmt.Errorf("%w: the topic has another ID", producerconfig.ErrPinned)
		}
	}

	if !c.inPinnedCluster {
		id, err := c.askClusterID()
		if err != nil {
			return fmt.Errorf("ask for the cluster ID: %w", err)
		}
		if id != pin.ClusterID {
			return fmt.Errorf("%w: broker %s belongs to cluster %q, not to %q", producerconfig.ErrPinned, c.RemoteAddr(), id, pin.ClusterID)
		}
		c.inPinnedCluster = true
	}

	// This comes last, because the steps before it can wait.
	if pin.Expired() {
		return fmt.Errorf("%w: the time for sending these records has passed", producerconfig.ErrPinned)
	}
	return nil
}

// askClusterID sends a Metadata request of its own. No other request may be in flight, so that
// franz-go does not read the response.
func (c *conn) askClusterID() (string, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.config.RequestTimeout)); err != nil {
		return "", err
	}

	request := &kmsg.MetadataRequest{Version: clusterIDVersion, Topics: []kmsg.MetadataRequestTopic{}}
	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID(c.config.ClientID))
	if _, err := c.Conn.Write(formatter.AppendRequest(nil, request, 0)); err != nil {
		return "", err
	}

	var length [wire.LengthSize]byte
	if _, err := io.ReadFull(c.Conn, length[:]); err != nil {
		return "", err
	}
	size := binary.BigEndian.Uint32(length[:])
	if size > clusterIDResponseBytesMax {
		return "", fmt.Errorf("unexpected frame of %d bytes", size)
	}
	frame := kbin.Reader{Src: make([]byte, size)}
	if _, err := io.ReadFull(c.Conn, frame.Src); err != nil {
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
	return *response.ClusterID, c.SetReadDeadline(time.Time{})
}
