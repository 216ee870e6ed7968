package errcode

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

func TestMessageShowsOnlyTextForClients(t *testing.T) {
	noSpace := &fs.PathError{Op: "write", Path: "/data/groups/1", Err: syscall.ENOSPC}
	const unknown = "The server experienced an unexpected error when processing the request. See the broker's log."
	for _, x := range []struct {
		err      error
		want     string
		withheld bool
	}{
		{metadata.ErrTopicExists, "topic already exists", false},
		{fmt.Errorf("%w: %q", metadata.ErrTopicExists, "t"), `topic already exists: "t"`, false},
		{fmt.Errorf("%w: partition 1: %w", metadata.ErrInvalidAssignment, clienterr.New("no replicas")), "invalid replica assignment: partition 1: no replicas", false},
		{fmt.Errorf("open /data/groups/1: %w", partition.ErrDiskFull), "disk is full", false},
		{fmt.Errorf("%w: t/0: %w", raftgroup.ErrOffline, fmt.Errorf("%w: %w", partition.ErrDiskFull, noSpace)), "partition is offline: disk is full", true},
		{errors.Join(raftgroup.ErrStopped, io.EOF), "partition is stopped", true},
		{context.DeadlineExceeded, "timed out", false},
		{fmt.Errorf("%w: dial tcp", context.Canceled), "broker is shutting down", false},
		{fmt.Errorf("%w: %w", context.DeadlineExceeded, clienterr.New("only 2 of 3 nodes have started")), "timed out: only 2 of 3 nodes have started", false},
		{noSpace, unknown, true},
		{errDisk, unknown, true},
	} {
		if got, withheld := Message(UnknownServerError, x.err); got != x.want || withheld != x.withheld {
			t.Errorf("%v: Message = %q, %t; want %q, %t", x.err, got, withheld, x.want, x.withheld)
		}
	}
}

// Whichever documented error wraps an internal one, in either order, only the former is shown.
func TestNoInternalTextInAnyMessage(t *testing.T) {
	for _, internal := range []error{
		io.EOF, io.ErrUnexpectedEOF, syscall.EIO, os.ErrDeadlineExceeded, context.DeadlineExceeded, context.Canceled, errDisk,
		&fs.PathError{Op: "read", Path: "/data/groups/1", Err: syscall.EIO},
		&net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED},
	} {
		for _, e := range errorCodes {
			documented, _ := Message(e.code, e.err)
			for _, err := range []error{fmt.Errorf("%w: %w", e.err, internal), fmt.Errorf("%w: %w", internal, e.err), errors.Join(e.err, internal)} {
				message, _ := Message(e.code, err)
				_, ofAck, _ := OfAck(partition.Ack{Err: err}, batch.Header{})
				for _, text := range []string{message, ofAck} {
					if strings.Contains(text, internal.Error()) || !strings.Contains(text, documented) {
						t.Errorf("%q: message = %q, want %q without the cause", err, text, documented)
					}
				}
			}
		}
	}
}

func TestMessageIsBounded(t *testing.T) {
	text, _ := Message(InvalidTopic, fmt.Errorf("%w: %s is too long", metadata.ErrInvalidName, strings.Repeat("x", 1<<20)))
	if len(text) > MessageBytesMax || !strings.HasPrefix(text, "invalid topic name: xx") || !strings.HasSuffix(text, "xx is too long") {
		t.Errorf("message of %d bytes = %.2000q, want its start and its end", len(text), text)
	}
}
