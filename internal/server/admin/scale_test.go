package admin_test

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/admin"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func topicNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("topic-%06d", i)
	}
	return names
}

// createRequest builds a CreateTopics request for topics with one replica and one config.
func createRequest(version int16, partitions int32, names ...string) *kmsg.CreateTopicsRequest {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Version, req.TimeoutMillis = version, 30_000
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.CreateTopicsRequestTopic{
			Topic: name, NumPartitions: partitions, ReplicationFactor: 1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "retention.ms", Value: new("3600000")}},
		})
	}
	return req
}

func growRequest(count int32, names ...string) *kmsg.CreatePartitionsRequest {
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Version, req.TimeoutMillis = 3, 30_000
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.CreatePartitionsRequestTopic{Topic: name, Count: count})
	}
	return req
}

// eachField calls f for every field with this name in v, a struct, or in the structs of its slices.
func eachField(v reflect.Value, name string, f func(reflect.Value)) {
	for i := range v.NumField() {
		switch field := v.Field(i); {
		case v.Type().Field(i).Name == name:
			f(field)
		case field.Kind() == reflect.Slice && field.Type().Elem().Kind() == reflect.Struct:
			for j := range field.Len() {
				eachField(field.Index(j), name, f)
			}
		}
	}
}

// wantCodes checks how often each error code occurs in the topics of the response to req.
func wantCodes(t *testing.T, c *kafkatest.Client, req kmsg.Request, want map[int64]int) {
	t.Helper()
	got, topics := map[int64]int{}, reflect.ValueOf(kafkatest.RoundTrip(c, req)).Elem().FieldByName("Topics")
	for i := range topics.Len() {
		eachField(topics.Index(i), "ErrorCode", func(code reflect.Value) { got[code.Int()]++ })
	}
	if !maps.Equal(got, want) {
		t.Errorf("%T: rows by error code = %v, want %v", req, got, want)
	}
}

// A slow topic does not use up the timeout of the topics after it.
func TestTopicsAreCreatedConcurrently(t *testing.T) {
	names := topicNames(request.ParallelMax)
	autoCreate := kafkatest.Metadata(12, names...)
	autoCreate.AllowAutoTopicCreation = true
	for _, req := range []kmsg.Request{createRequest(7, 1, names...), autoCreate} {
		node := fakenode.New()
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			node.CreateGate = make(chan struct{})
			c.Send(req)
			for range names {
				synctest.Wait()
				node.CreateErr = metadata.ErrInvalidPartitions // for creations that start from here on
				node.CreateGate <- struct{}{}
			}
			if c.Receive(); len(node.Created) != len(names) {
				t.Errorf("%T: %d topics were in progress at once, want %d", req, len(node.Created), len(names))
			}
		})
	}
}

// The response arrives well before the client's timeout, and a retry creates the other topics.
func TestSlowAutoCreationRespondsEarly(t *testing.T) {
	const batch = request.ParallelMax
	node := fakenode.New()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		node.CreateGate = make(chan struct{})
		time.AfterFunc(6*time.Second, func() { close(node.CreateGate) })
		req := kafkatest.Metadata(3, topicNames(3*batch)...)
		wantCodes(t, c, req, map[int64]int{0: 2 * batch, 5: 2 * batch}) // a topic and its partition
		wantCodes(t, c, req, map[int64]int{0: 6 * batch})
	})
}

func TestTopicsBeyondTheQuotaGetErrors(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("existing", 1)
	servertest.Run(t, request.Config{NumPartitions: metadata.PartitionsPerTopicMax}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		// The node's error marks the topics that reach it.
		node.CreateErr, node.ChangeErr = metadata.ErrInvalidReplication, metadata.ErrInvalidReplication
		wantCodes(t, c, createRequest(7, 1, append(topicNames(admin.NewTopicsMax+2), "existing")...), map[int64]int{38: admin.NewTopicsMax, 44: 2, 36: 1})

		const within = metadata.PartitionsMax / metadata.PartitionsPerTopicMax
		names := topicNames(within + 2)
		wantCodes(t, c, createRequest(7, metadata.PartitionsPerTopicMax, names...), map[int64]int{38: within, 44: 2})
		wantCodes(t, c, kafkatest.Metadata(3, names...), map[int64]int{38: within, 5: 2})
		for _, name := range names {
			node.AddTopic(name, 1)
		}
		wantCodes(t, c, growRequest(metadata.PartitionsPerTopicMax, names...), map[int64]int{38: within, 44: 2})
	})
}

// Confirming all partitions takes longer than confirming one may.
func TestDescribeProducersOfManyPartitions(t *testing.T) {
	const partitions = 10_000
	node := fakenode.New()
	node.AddTopic("t", partitions)
	indexes := make([]int32, partitions)
	for i := range int32(partitions) {
		indexes[i] = i
		node.At("t", i).ConfirmFunc = func(ctx context.Context) error {
			<-time.After(25 * time.Millisecond)
			return ctx.Err()
		}
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		wantCodes(t, c, kafkatest.DescribeProducers(false, "t", indexes...), map[int64]int{0: partitions})
	})
}
