package server

import (
	"bytes"
	"context"
	"errors"
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// api is one row of the dispatch table: an API and the versions of it that are served.
type api struct {
	key      wire.Key
	min, max int16
	// handle carries out a request and appends the whole response frame to call.out. It is nil for Produce, whose
	// requests overlap. An error closes the connection.
	handle func(*Server, *call) error
}

// apis is the dispatch table. The answer to ApiVersions is made from it. Handlers reach it as Server.apis: by its own
// name the table would refer to itself.
//
// Produce 0 to 2 are advertised but only refused: librdkafka before 2.8.0 looks for version 0 before it compresses
// (KAFKA-18659).
var apis = []api{
	{wire.KeyProduce, 0, 13, nil},
	{wire.KeyFetch, 4, 17, decoded((*Server).Fetch)},
	{wire.KeyListOffsets, 0, 11, decoded((*Server).ListOffsets)},
	{wire.KeyMetadata, 0, 13, decoded((*Server).Metadata)},
	{wire.KeyOffsetCommit, 1, 10, decoded((*Server).OffsetCommit)},
	{wire.KeyOffsetFetch, 1, 10, decoded((*Server).OffsetFetch)},
	{wire.KeyFindCoordinator, 0, 6, decoded((*Server).FindCoordinator)},
	{wire.KeyJoinGroup, 0, 9, owned(decoded((*Server).JoinGroup))},
	{wire.KeyHeartbeat, 0, 4, decoded((*Server).Heartbeat)},
	{wire.KeyLeaveGroup, 0, 5, decoded((*Server).LeaveGroup)},
	{wire.KeySyncGroup, 0, 5, owned(decoded((*Server).SyncGroup))},
	{wire.KeyDescribeGroups, 0, 6, decoded((*Server).DescribeGroups)},
	{wire.KeyListGroups, 0, 5, decoded((*Server).ListGroups)},
	{wire.KeyApiVersions, 0, 4, decoded((*Server).apiVersions)},
	{wire.KeyCreateTopics, 0, 7, decoded((*Server).CreateTopics)},
	{wire.KeyDeleteTopics, 0, 6, decoded((*Server).DeleteTopics)},
	{wire.KeyDeleteRecords, 0, 2, decoded((*Server).DeleteRecords)},
	{wire.KeyInitProducerID, 0, 5, decoded((*Server).initProducerID)},
	{wire.KeyOffsetForLeaderEpoch, 2, 4, decoded((*Server).OffsetForLeaderEpoch)},
	{wire.KeyDescribeConfigs, 0, 4, decoded((*Server).DescribeConfigs)},
	{wire.KeyAlterConfigs, 0, 2, decoded((*Server).AlterConfigs)},
	{wire.KeyDescribeLogDirs, 1, 4, decoded((*Server).DescribeLogDirs)},
	{wire.KeyCreatePartitions, 0, 3, decoded((*Server).CreatePartitions)},
	{wire.KeyDeleteGroups, 0, 3, decoded((*Server).DeleteGroups)},
	{wire.KeyElectLeaders, 0, 2, decoded((*Server).ElectLeaders)},
	{wire.KeyIncrementalAlterConfigs, 0, 1, decoded((*Server).IncrementalAlterConfigs)},
	{wire.KeyListPartitionReassignments, 0, 0, decoded((*Server).ListPartitionReassignments)},
	{wire.KeyOffsetDelete, 0, 0, decoded((*Server).OffsetDelete)},
	{wire.KeyDescribeCluster, 0, 2, decoded((*Server).DescribeCluster)},
	{wire.KeyDescribeProducers, 0, 0, decoded((*Server).DescribeProducers)},
	{wire.KeyDescribeTopicPartitions, 0, 0, decoded((*Server).DescribeTopicPartitions)},
}

// call is one request, other than Produce, that is carried out.
type call struct {
	Env *Server
	// ctx ends when the server stops and does not wait any longer.
	Ctx context.Context
	// stopping is closed when the server begins to stop: whoever waits for something to happen answers now.
	Stopping <-chan struct{}
	// aborted is closed when there is nobody to answer any more.
	Aborted <-chan struct{}
	Prefix  wire.Prefix
	// client is the client id, host the address that it comes from.
	ClientID, Body []byte
	RemoteAddr     net.Addr
	Frame          *frame               // holds client and body; released as soon as the body is decoded
	DecodedMem     memlimit.Reservation // for what the request was turned into
	// out is the response frame, of which answers holds the memory. It is in the buffer of response when it was large
	// enough to be worth one of its own.
	Out      []byte
	OutFrame *frame
	OutMem   memlimit.Reservation
	// splices are the parts of the response that are not in out. Only a plain connection takes any.
	Splices []splice
	Plain   bool
}

// errGone ends a call whose connection was closed while it waited for memory.
var errGone error = quiet(errors.New("the connection is closed"))

// version is the version of the request, and of its response.
func (c *call) Version() int16 {
	return c.Prefix.Version
}

// room makes room in out for a response of at most size bytes, which takes memory bytes while it is made.
func (c *call) ReserveOut(size int, memory int64) error {
	var ok bool
	if c.OutMem, ok = c.Env.Budgets.Responses.Reserve(memory-ownBytes, c.Aborted, nil); !ok {
		return errGone
	}
	c.AllocOut(size)
	return nil
}

// buffer has out hold size bytes, if that is worth a buffer of its own.
func (c *call) AllocOut(size int) {
	if size > outKept {
		c.OutFrame = c.Env.Frames.Get(size)
		c.Out = c.OutFrame.Buf[:0]
	}
}

// answerAmplification is how many times the bytes of a response its kmsg structs and its buffer have together at most.
const answerAmplification = 6

// responseHeaderSize is at least what a response frame has before its body.
const responseHeaderSize = 16

// reply appends the response frame. The body has at most size bytes, and is made when there is room for it: nothing but
// what is needed to make it is held while that is waited for.
func (c *call) Reply(size int, body func() kmsg.Response) error {
	size += responseHeaderSize
	if err := c.ReserveOut(size, answerAmplification*int64(size)); err != nil {
		return err
	}
	response := body()
	c.Env.Metrics.countResponseErrors(c.Prefix.Key, response)
	response.SetVersion(c.Version())
	c.Out = response.AppendTo(c.Prefix.BeginResponse(c.Out))
	wire.EndResponse(c.Out, 0)
	c.OutMem.Shrink(int64(cap(c.Out)) - ownBytes)
	return nil
}

// giveBack ends the call: nothing of it is used any more.
func (c *call) Release() {
	c.DecodedMem.Release()
	c.OutMem.Release()
	if c.OutFrame != nil {
		c.OutFrame.Release()
	}
}

// caller says how long to wait for a coordinator.
func (c *call) caller() coordinator.Caller {
	return coordinator.Caller{Stopping: c.Stopping, Aborted: c.Aborted}
}

// patient is caller for a request that may be answered in minutes, and of which nothing is used after that: it holds no memory then
// that others need, who may be those it waits for.
func (c *call) patient() coordinator.Caller {
	caller := c.caller()
	caller.Taken = c.DecodedMem.Release
	return caller
}

// kmsgRequest is a pointer to a kmsg request type.
type kmsgRequest[R any] interface {
	*R
	kmsg.Request
}

// decoded makes a handler of a function that takes a request decoded by kmsg. What is decoded keeps no part of the
// frame, which is released before the function runs: one may wait for minutes.
func decoded[R any, P kmsgRequest[R]](handle func(*Server, *call, P) error) func(*Server, *call) error {
	return func(s *Server, c *call) error {
		request, err := P(new(R)), errGone
		var ok bool
		if c.DecodedMem, ok = s.Budgets.Decoded.Reserve(wire.DecodedBytes(len(c.Body))-ownBytes, c.Aborted, nil); ok {
			err = c.Prefix.Decode(request, c.Body)
		}
		c.Body = nil
		c.Frame.Release()
		if err != nil {
			return err
		}
		return handle(s, c, request)
	}
}

// owned makes a handler of one that keeps bytes of the request, which are not in the frame then.
func owned(handle func(*Server, *call) error) func(*Server, *call) error {
	return func(s *Server, c *call) error {
		c.ClientID, c.Body = bytes.Clone(c.ClientID), bytes.Clone(c.Body)
		return handle(s, c)
	}
}
