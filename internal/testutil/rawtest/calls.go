// Package rawtest has the calls on a rawclient.Client that only tests and test programs make.
package rawtest

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// CreateTopic creates a topic with one replica per partition.
func CreateTopic(c *rawclient.Client, name string, partitions int32) (rawclient.Topic, error) {
	return c.CreateReplicatedTopic(name, partitions, 1, nil)
}

// FindTopic looks up a topic's ID by name.
func FindTopic(c *rawclient.Client, name string) (rawclient.Topic, error) {
	call := "find topic " + name
	resp, err := c.Metadata(name)
	if err != nil {
		return rawclient.Topic{}, fmt.Errorf("%s: %w", call, err)
	}

	if len(resp.Topics) != 1 || resp.Topics[0].Topic == nil || *resp.Topics[0].Topic != name {
		return rawclient.Topic{}, fmt.Errorf("%s: response has %d topics, want only this one", call, len(resp.Topics))
	}
	if code := resp.Topics[0].ErrorCode; code != 0 {
		return rawclient.Topic{}, &rawclient.CodeError{Call: call, Code: code}
	}
	return rawclient.Topic{Name: name, ID: resp.Topics[0].TopicID}, nil
}

// ReceiveProduce reads the response to the oldest request, which must be a produce request for one
// partition. An error code is returned in the result, not as an error.
func ReceiveProduce(c *rawclient.Client) (rawclient.ProduceResult, error) {
	resp, err := c.Receive()
	if err != nil {
		return rawclient.ProduceResult{}, err
	}
	return rawclient.ProduceResultOf(resp)
}

// ReceiveStored is like ReceiveProduce, but returns an error code as a CodeError.
func ReceiveStored(c *rawclient.Client) error {
	a, err := ReceiveProduce(c)
	if err == nil && a.Code != 0 {
		err = &rawclient.CodeError{Call: "produce", Code: a.Code, Text: a.Text}
	}
	return err
}

// SendOneWay writes a request that gets no response (produce with acks=0).
func SendOneWay(c *rawclient.Client, req kmsg.Request) error {
	frame, _ := c.Frame(req)
	return c.SendRaw(frame)
}
