package metaclient

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
)

// Execute proposes a command and returns its rejection as the error.
func (c *Client) Execute(ctx context.Context, command metadata.Command) error {
	result, err := c.Propose(ctx, command)
	return cmp.Or(err, result.Rejected)
}

// Propose has the metadata leader apply a command, and waits until this node's View shows the
// result; Result.Topic is not set. It retries until ctx ends. After an error the command may have
// been applied, but it never takes effect twice.
func (c *Client) Propose(ctx context.Context, command metadata.Command) (metadata.Result, error) {
	if c.cfg.Transport == nil {
		return c.replica.Propose(ctx, command)
	}
	return c.ProposeIf(ctx, command, nil)
}

// ProposeIf is Propose in a cluster. The command is rejected with the error of check, which may be
// nil and gets confirmed metadata. An identical command that commits after the check stands in for
// this one.
func (c *Client) ProposeIf(ctx context.Context, command metadata.Command, check func(*metadata.View) error) (metadata.Result, error) {
	f := forwardedCommand{command: command, encoded: metadata.Encode(command), check: check}
	var response leaderResponse
	err := c.retryAtLeader(ctx, func(ctx context.Context) (err error) {
		response, err = c.attempt(ctx, &f)
		return err
	})
	if err != nil || f.rejected != nil {
		return metadata.Result{Rejected: f.rejected}, err
	}
	if response.Unknown {
		return metadata.Result{}, controller.ErrOutcomeUnknown
	}
	result := metadata.Result{ProducerIDBlock: response.ProducerIDBlock, Rejected: metadata.DecodeRejection(response.Rejection, response.Text)}
	if _, deletes := command.(*metadata.DeleteTopic); deletes && f.attempts > 1 && errors.Is(result.Rejected, metadata.ErrUnknownTopic) {
		result.Rejected = nil // an earlier attempt has deleted it
	}
	return result, nil
}

// forwardedCommand is a command and the state of its retries.
type forwardedCommand struct {
	command metadata.Command
	encoded []byte
	// after is a commit index that was confirmed before the first attempt; 0: none yet.
	after raftid.Index
	// attempts counts those that may have reached a leader's log.
	attempts int
	// check is that of ProposeIf, and rejected is its result.
	check    func(*metadata.View) error
	rejected error
}

// attempt sends a command to the metadata leader once.
func (c *Client) attempt(ctx context.Context, f *forwardedCommand) (leaderResponse, error) {
	if f.after == 0 {
		if err := c.Confirm(ctx); err != nil {
			return leaderResponse{}, err
		}
		f.after = c.replica.Applied()
	}
	// The leader checks the version too, but one of an older release cannot know what a command needs.
	view := c.replica.View()
	f.rejected = view.Version().Require(metadata.MinVersion(f.command))
	if f.rejected == nil && f.check != nil {
		f.rejected = f.check(view)
	}
	if f.rejected != nil {
		return leaderResponse{}, nil // a rejection ends the retries
	}
	if c.Leader() != c.cfg.Self {
		select {
		case c.forwarding <- struct{}{}:
			defer func() { <-c.forwarding }()
		case <-ctx.Done():
			return leaderResponse{}, context.Cause(ctx)
		}
	}
	f.attempts++
	request := append(binary.BigEndian.AppendUint64(nil, uint64(f.after)), f.encoded...)
	response, err := c.callMetadata(ctx, peercall.ProposeOnce, request)
	if err == nil && response.Unknown && metadata.Repeatable(f.command) {
		f.after = 0
		return leaderResponse{}, controller.ErrOutcomeUnknown
	}
	return response, err
}

func (c *Client) serveProposal(ctx context.Context, body []byte) (metadata.Result, error) {
	if len(body) < 8 {
		return metadata.Result{}, peercall.ErrMalformed
	}
	after := raftid.Index(binary.BigEndian.Uint64(body))
	command, err := metadata.Decode(body[8:])
	if err != nil {
		return metadata.Result{}, err
	}
	return c.replica.ProposeOnce(ctx, command, after)
}
