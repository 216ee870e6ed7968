package server_test

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"net"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// errorMessages returns the ErrorMessage fields in v, a response or a part of one.
func errorMessages(v reflect.Value) (messages []string) {
	switch v = reflect.Indirect(v); v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			messages = append(messages, errorMessages(v.Index(i))...)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Field(i); v.Type().Field(i).Name != "ErrorMessage" {
				messages = append(messages, errorMessages(field)...)
			} else if !field.IsNil() {
				messages = append(messages, field.Elem().String())
			}
		}
	}
	return messages
}

// requestsWithMessages returns a request about a topic and a config for each API that reports the
// failures of the node or a partition with a message.
func requestsWithMessages(topic, config string) []kmsg.Request {
	const resource = kmsg.ConfigResourceTypeTopic
	return []kmsg.Request{
		kafkatest.Produce(11, -1, map[string][][]byte{topic: {kafkatest.Plain(1, "")}}),
		kafkatest.CreateTopics(7, func(r *kmsg.CreateTopicsRequestTopic) {
			r.Topic, r.Configs = "new-"+topic, []kmsg.CreateTopicsRequestTopicConfig{{Name: config, Value: new("1000")}}
		}),
		kafkatest.DeleteTopics(6, topic),
		kafkatest.DescribeProducers(false, topic, 0),
		&kmsg.CreatePartitionsRequest{Version: 3, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 3}}},
		&kmsg.ElectLeadersRequest{Version: 2, Topics: []kmsg.ElectLeadersRequestTopic{{Topic: topic, Partitions: []int32{0}}}},
		&kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: []string{topic}},
		&kmsg.AlterConfigsRequest{Version: 2, Resources: []kmsg.AlterConfigsRequestResource{{
			ResourceType: resource, ResourceName: topic, Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: config, Value: new("1000")}},
		}}},
		&kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: resource, ResourceName: topic, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: config, Value: new("1000")}},
		}}},
	}
}

// failingNode returns a node with topic "t" on which every operation fails with err.
func failingNode(err error) *fakenode.Node {
	node := fakenode.TwoPartitions()
	node.CreateErr, node.DeleteErr, node.ChangeErr, node.At("t", 0).ReadErr = err, err, err, err
	node.ElectFunc = func(string, int32) error { return err }
	node.At("t", 0).AckFunc = func(batch.Header) partition.Ack {
		return partition.Ack{Err: fmt.Errorf("%w: %w", raftgroup.ErrOffline, err)}
	}
	return node
}

func TestNoInternalErrorTextReachesAClient(t *testing.T) {
	for _, cause := range []error{
		context.DeadlineExceeded, context.Canceled, io.EOF, syscall.EIO,
		&fs.PathError{Op: "write", Path: "/data/state", Err: syscall.ENOSPC},
		&net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED},
	} {
		for _, err := range []error{cause, fmt.Errorf("%w: %w", raftgroup.ErrOffline, cause)} {
			h := servertest.Start(t, server.Config{}, failingNode(err))
			c := h.Client()
			for _, req := range requestsWithMessages("t", "retention.ms") {
				got := errorMessages(reflect.ValueOf(kafkatest.RoundTrip(c, req)))
				if len(got) != 1 || got[0] == "" || strings.Contains(got[0], cause.Error()) {
					t.Errorf("%T after %q: messages = %q, want one without the cause", req, err, got)
				}
			}
			if log := strings.Join(h.Log.Lines(), "\n"); !strings.Contains(log, cause.Error()) {
				t.Errorf("log = %q, want it to contain %q", log, cause)
			}
			c.Close()
			h.Stop()
		}
	}
}

func TestErrorMessagesAreBounded(t *testing.T) {
	long := strings.Repeat("\x01", 32_000)
	_, c := servertest.Connect(t, server.Config{}, failingNode(raftgroup.ErrNotLeader))
	for _, x := range [][2]string{{long, "retention.ms"}, {long[:245], "retention.ms"}, {"t", long}} {
		describe := &kmsg.DescribeConfigsRequest{Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: x[0]}, {ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: x[0]},
		}}
		for _, req := range append(requestsWithMessages(x[0], x[1]), describe,
			&kmsg.DescribeGroupsRequest{Version: 6, Groups: x[:1]}, &kmsg.DeleteGroupsRequest{Version: 3, Groups: x[:1]}) {
			for _, text := range errorMessages(reflect.ValueOf(kafkatest.RoundTrip(c, req))) {
				if len(text) > errcode.MessageBytesMax {
					t.Errorf("%T: message of %d bytes: %.100q", req, len(text), text)
				}
			}
		}
	}
}
