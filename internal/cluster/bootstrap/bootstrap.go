package bootstrap

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = time.Second
	// requestTimeout limits one round of requests.
	requestTimeout = 2 * time.Second
	// waitLogInterval is the total backoff after which an unchanged wait is logged again.
	waitLogInterval = 10 * time.Second
)

// RequestFunc sends a bootstrap request to the node at address and returns its response.
type RequestFunc func(ctx context.Context, address string, request []byte) ([]byte, error)

// response is the responder's identity, or its reason for rejecting the request.
type response struct {
	identityRecord
	Rejected string `json:"refused,omitempty"`
}

// firstFounderDisks tracks the first founders to which this node has reported being blank during
// the current round.
type firstFounderDisks struct {
	disk  metadata.ID // of the first requester; zero if none
	other bool        // there was a requester with a different disk
}

func (h *firstFounderDisks) add(disk metadata.ID) {
	if h.disk == (metadata.ID{}) {
		h.disk = disk
	}
	h.other = h.other || h.disk != disk
}

// only reports whether no disk other than the given one was added.
func (h *firstFounderDisks) only(disk metadata.ID) bool {
	return !h.other && (h.disk == metadata.ID{} || h.disk == disk)
}

// HandleRequest responds to a bootstrap request, which may be arbitrary bytes. It blocks while the
// identity file is being written. Requests and responses have at most 64 KiB.
func (i *Identity) HandleRequest(request []byte) []byte {
	requester, err := decodeRequest(request)
	i.mu.Lock()
	defer i.mu.Unlock()
	if err == nil {
		err = i.checkRequester(requester)
	}
	if err == nil {
		err = i.ensureDurable(requester)
	}
	if err != nil {
		i.logRejection(requester, err.Error())
		return mustMarshal(rejection{Version: identityVersion, Rejected: err.Error()})
	}
	i.reached = true
	if !i.record.bootstrapped() && requester.Node == 1 {
		i.blankReportedTo.add(requester.Disk)
	}
	if i.record.bootstrapped() && i.record.Disks[requester.Node-1] != requester.Disk {
		i.logRejection(requester, "data directory is empty or differs from the one used at bootstrap")
	} else {
		delete(i.lastRejection, requester.Node)
	}
	resp := i.record
	resp.Started = false // local state, not part of the protocol
	return mustMarshal(resp)
}

// rejection is the encoding of a response without an identity.
type rejection struct {
	Version  int    `json:"version"`
	Rejected string `json:"refused"`
}

func decodeRequest(b []byte) (*identityRecord, error) {
	if len(b) > identityBytesMax {
		return nil, fmt.Errorf("request of %d bytes is too large", len(b))
	}
	var requester identityRecord
	if err := decodeVersioned(b, &requester); err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}
	if err := requester.check(); err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}
	return &requester, nil
}

func (i *Identity) checkRequester(requester *identityRecord) error {
	switch {
	case !slices.Equal(requester.Founders, i.record.Founders):
		return fmt.Errorf("founder lists differ: node %d has %s, node %d has %s",
			requester.Node, formatFounders(requester.Founders), i.record.Node, formatFounders(i.record.Founders))
	case requester.Node == i.record.Node:
		return fmt.Errorf("two nodes were started as founder %d, %s", i.record.Node, i.cfg.Self)
	}
	return nil
}

// ensureDurable writes an unsaved identity before it is reported to the first founder, which alone
// acts on blank reports. It fails while the file's content is unknown. The caller holds mu.
func (i *Identity) ensureDurable(requester *identityRecord) error {
	err := i.failed
	if i.unsaved && requester.Node == 1 {
		err = i.write(i.record)
	}
	if err != nil {
		return fmt.Errorf("node %d failed to write its identity: %w", i.record.Node, err)
	}
	return nil
}

// logRejection logs a rejected request, unless that founder's last rejection had the same reason.
// The caller holds mu.
func (i *Identity) logRejection(requester *identityRecord, reason string) {
	node, address := uint32(0), ""
	if requester != nil {
		node, address = requester.Node, requester.Founders[requester.Node-1]
	}
	if i.lastRejection[node] == reason {
		return
	}
	i.lastRejection[node] = reason
	i.cfg.Logger.Warn("rejected bootstrap request", "founder", node, "address", address, "reason", reason)
}

// decodeResponse decodes and validates the response of the founder with the given ID.
func (i *Identity) decodeResponse(b []byte, node uint32) (*identityRecord, error) {
	if len(b) > identityBytesMax {
		return nil, fmt.Errorf("response of %d bytes is too large", len(b))
	}
	var resp response
	if err := decodeVersioned(b, &resp); err != nil {
		return nil, fmt.Errorf("malformed response: %w", err)
	}
	if resp.Rejected != "" {
		return nil, fmt.Errorf("request rejected: %.1000q", resp.Rejected)
	}
	if err := resp.check(); err != nil {
		return nil, fmt.Errorf("invalid response: %w", err)
	}
	if !slices.Equal(resp.Founders, i.cfg.Founders) {
		return nil, fmt.Errorf("founder lists differ: the peer has %s, this node has %s",
			formatFounders(resp.Founders), formatFounders(i.cfg.Founders))
	}
	if resp.Node != node {
		return nil, fmt.Errorf("peer identifies as founder %d", resp.Node)
	}
	if resp.bootstrapped() && resp.Disks[node-1] != resp.Disk {
		return nil, errors.New("peer's disk ID differs from the one recorded at bootstrap")
	}
	return &resp.identityRecord, nil
}

// Bootstrap returns once the cluster exists and this node has durably recorded it, at once if that
// is already so. It polls with a backoff from 5 ms to 1 s, and logs what it waits for on every
// change and about every 10 s. It may be called again after a full disk (vfs.IsDiskFull). Errors
// are ErrEmptied, those of the file system, and ctx's cause.
func (i *Identity) Bootstrap(ctx context.Context, send RequestFunc) error {
	backoff := minBackoff
	logged, since := "", time.Duration(0)
	for !i.Bootstrapped() {
		results := i.queryPeers(ctx, send)
		waiting, err := i.decide(results)
		if err != nil {
			return err
		}
		if waiting == "" {
			continue
		}
		if i.cfg.OnWaiting != nil {
			i.cfg.OnWaiting(waiting)
		}
		if (waiting != logged || since >= waitLogInterval) && ctx.Err() == nil {
			level := slog.LevelInfo // the nodes rarely start at the same moment
			if waiting == logged {
				level = slog.LevelWarn
			}
			i.cfg.Logger.Log(ctx, level, "waiting for the founders of the cluster", "node", i.Node(), "waiting", waiting)
			logged, since = waiting, 0
		}
		if err := sleep(ctx, backoff); err != nil {
			return fmt.Errorf("bootstrap cluster: %w", err)
		}
		since += backoff
		backoff = min(2*backoff, maxBackoff)
	}
	return nil
}

func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// peerResult is the outcome of a request to one peer.
type peerResult struct {
	Founder
	resp *identityRecord // nil if err is set
	err  error
}

// queryPeers sends one request to all peers concurrently.
func (i *Identity) queryPeers(ctx context.Context, send RequestFunc) []peerResult {
	i.mu.Lock()
	i.blankReportedTo = firstFounderDisks{}
	request := mustMarshal(i.record)
	i.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var results []peerResult
	for _, peer := range i.Peers() {
		results = append(results, peerResult{Founder: peer})
	}
	var all sync.WaitGroup
	for at := range results {
		t := &results[at]
		all.Go(func() {
			b, err := send(ctx, t.Address, request)
			if err != nil {
				// a varying cause would be logged repeatedly
				t.err = errors.New("no response")
				return
			}
			t.resp, t.err = i.decodeResponse(b, t.Node)
		})
	}
	all.Wait()
	return results
}

// decide creates or adopts the cluster if one round's results allow it. Otherwise it returns what
// it is waiting for.
func (i *Identity) decide(results []peerResult) (waiting string, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	var missing []string
	disks := make([]metadata.ID, len(i.record.Founders))
	disks[i.record.Node-1] = i.record.Disk
	for _, t := range results {
		switch {
		case t.err != nil:
			missing = append(missing, fmt.Sprintf("founder %d (%s): %v", t.Node, t.Address, t.err))
		case t.resp.bootstrapped():
			return i.adoptCluster(t.resp)
		default:
			disks[t.Node-1] = t.resp.Disk
		}
	}
	switch {
	case len(missing) > 0:
		return strings.Join(missing, "; "), nil
	case i.record.Node != 1:
		return fmt.Sprintf("founder 1 (%s): has not created the cluster yet", i.record.Founders[0]), nil
	case len(results) > 0 && !i.reached:
		return fmt.Sprintf("founder 1 (%s): no other founder has reached this node at that address", i.cfg.Self), nil
	}
	next := i.record
	if next.Cluster, err = i.randomID(); err != nil {
		return "", err
	}
	next.Disks = disks
	return "", i.write(next)
}

// adoptCluster durably joins the cluster that a peer reported. The caller holds mu.
func (i *Identity) adoptCluster(from *identityRecord) (waiting string, err error) {
	own := i.record
	switch {
	case from.Disks[own.Node-1] != own.Disk:
		return "", fmt.Errorf("%w: %s is empty, but cluster %s knows node %d with another data directory: a node that lost its "+
			"data cannot rejoin under its old identity, because its votes and log are gone",
			ErrEmptied, i.cfg.Dir, FormatClusterID(from.Cluster), own.Node)
	case own.Node == 1:
		return "", fmt.Errorf("%w: %s is out of date: node %d knows cluster %s, which was created from this directory",
			ErrEmptied, i.cfg.Dir, from.Node, FormatClusterID(from.Cluster))
	case !i.blankReportedTo.only(from.Disks[0]):
		return "founder 1 restarted with a different disk", nil
	}
	next := own
	next.Cluster, next.Disks = from.Cluster, slices.Clone(from.Disks)
	return "", i.write(next)
}

func mustMarshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		invariant.Bug("encode %T: %v", v, err)
	}
	return b
}

// FormatClusterID formats a cluster ID as Kafka does: 22 characters of URL-safe base64.
func FormatClusterID(id [16]byte) string { return base64.RawURLEncoding.EncodeToString(id[:]) }
