package bootstrap

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

const (
	minBackoff = 50 * time.Millisecond
	maxBackoff = time.Second
	// askTimeout is how long one question may take.
	requestTimeout = 2 * time.Second
	// repeatWaiting is after how many pauses in all it is said again what is waited for.
	waitLogInterval = 10 * time.Second
)

// Ask puts one question to the node at an address and returns its answer.
type RequestFunc func(ctx context.Context, address string, request []byte) ([]byte, error)

// foundingAnswer is an answer: who the answering node is, or why it does not answer.
type response struct {
	identityRecord
	Rejected string `json:"refused,omitempty"`
}

// heard is which first founders were told that this node is blank, since a round of questions began.
type firstFounderDisks struct {
	disk  metadata.ID // of the first one; zero: none
	other bool        // and another one
}

func (h *firstFounderDisks) add(disk metadata.ID) {
	if h.disk == (metadata.ID{}) {
		h.disk = disk
	}
	h.other = h.other || h.disk != disk
}

// only says whether nobody was told but the first founder with a disk.
func (h *firstFounderDisks) only(disk metadata.ID) bool {
	return !h.other && (h.disk == metadata.ID{} || h.disk == disk)
}

// Answer answers a question of another founder, or what may not be one. It waits for the disk while the cluster is being
// written. Question and answer have at most 64 KiB.
func (i *Identity) HandleRequest(request []byte) []byte {
	requester, err := decodeRequest(request)
	i.mu.Lock()
	defer i.mu.Unlock()
	if err == nil {
		err = i.checkRequester(requester)
	}
	if err != nil {
		i.logRejection(requester, err.Error())
		return mustMarshal(rejection{Version: identityVersion, Rejected: err.Error()})
	}
	if !i.record.bootstrapped() && requester.Node == 1 {
		i.blankReportedTo.add(requester.Disk)
	}
	if i.record.bootstrapped() && i.record.Disks[requester.Node-1] != requester.Disk {
		i.logRejection(requester, "its data directory is empty, or another one than when the cluster was founded")
	} else {
		delete(i.lastRejection, requester.Node)
	}
	resp := i.record
	resp.Started = false // nobody else's concern
	return mustMarshal(resp)
}

// refusal is an answer that says nothing else.
type rejection struct {
	Version  int    `json:"version"`
	Rejected string `json:"refused"`
}

func decodeRequest(b []byte) (*identityRecord, error) {
	if len(b) > identityBytesMax {
		return nil, fmt.Errorf("question of %d bytes", len(b))
	}
	var requester identityRecord
	if err := decodeVersioned(b, &requester); err != nil {
		return nil, fmt.Errorf("question: %w", err)
	}
	if err := requester.check(); err != nil {
		return nil, fmt.Errorf("question: %w", err)
	}
	return &requester, nil
}

func (i *Identity) checkRequester(requester *identityRecord) error {
	switch {
	case !slices.Equal(requester.Founders, i.record.Founders):
		return fmt.Errorf("the lists of founders differ: node %d has %s, node %d has %s",
			requester.Node, formatFounders(requester.Founders), i.record.Node, formatFounders(i.record.Founders))
	case requester.Node == i.record.Node:
		return fmt.Errorf("two nodes are started as founder %d, %s", i.record.Node, i.cfg.Self)
	case i.failed != nil:
		return fmt.Errorf("node %d could not write its identity", i.record.Node)
	}
	return nil
}

// logRefusal logs why a founder was refused, once for each reason. mu is held.
func (i *Identity) logRejection(requester *identityRecord, reason string) {
	node, address := uint32(0), ""
	if requester != nil {
		node, address = requester.Node, requester.Founders[requester.Node-1]
	}
	if i.lastRejection[node] == reason {
		return
	}
	i.lastRejection[node] = reason
	i.cfg.Logger.Warn("a founder was refused", "founder", node, "address", address, "reason", reason)
}

// decodeAnswer reads the answer of the node at a place in this node's list.
func (i *Identity) decodeResponse(b []byte, node uint32) (*identityRecord, error) {
	if len(b) > identityBytesMax {
		return nil, fmt.Errorf("answer of %d bytes", len(b))
	}
	var resp response
	if err := decodeVersioned(b, &resp); err != nil {
		return nil, fmt.Errorf("its answer cannot be read: %w", err)
	}
	if resp.Rejected != "" {
		return nil, fmt.Errorf("it refuses: %.1000q", resp.Rejected)
	}
	if err := resp.check(); err != nil {
		return nil, fmt.Errorf("its answer cannot be: %w", err)
	}
	if !slices.Equal(resp.Founders, i.cfg.Founders) {
		return nil, fmt.Errorf("the lists of founders differ: it has %s, this node has %s", formatFounders(resp.Founders), formatFounders(i.cfg.Founders))
	}
	if resp.Node != node {
		return nil, fmt.Errorf("it says that it is founder %d", resp.Node)
	}
	if resp.bootstrapped() && resp.Disks[node-1] != resp.Disk {
		return nil, errors.New("it says that it is another one than the founder")
	}
	return &resp.identityRecord, nil
}

// Found returns once the cluster is founded and this node knows it, durably: at once when it was founded before. It asks
// again after 50 ms to 1 s, as long as ctx allows, and logs what it waits for: whenever that changes, and again after 10 s or a little more. After a full disk
// (vfs.IsFull) it may be called again. Errors: ErrEmptied; those of the file system; ctx's cause.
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
		if (waiting != logged || since >= waitLogInterval) && ctx.Err() == nil {
			i.cfg.Logger.Info("waiting for the founders of the cluster", "node", i.Node(), "waiting", waiting)
			logged, since = waiting, 0
		}
		if err := sleep(ctx, backoff); err != nil {
			return fmt.Errorf("found the cluster: %w", err)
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

// told is what one of the others answered.
type peerResult struct {
	Founder
	resp *identityRecord // nil: err says why
	err  error
}

// askAll asks all others once, at the same time.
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
				t.err = errors.New("it does not answer") // the reason changes from time to time, and would be logged again
				return
			}
			t.resp, t.err = i.decodeResponse(b, t.Node)
		})
	}
	all.Wait()
	return results
}

// decide founds the cluster or takes it over, when the answers of one round allow it; else it says what is missing.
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
		return fmt.Sprintf("founder 1 (%s): it has not founded yet", i.record.Founders[0]), nil
	}
	next := i.record
	if next.Cluster, err = i.randomID(); err != nil {
		return "", err
	}
	next.Disks = disks
	return "", i.write(next)
}

// takeOver makes the cluster that another founder knows this node's own. mu is held.
func (i *Identity) adoptCluster(from *identityRecord) (waiting string, err error) {
	own := i.record
	switch {
	case from.Disks[own.Node-1] != own.Disk:
		return "", fmt.Errorf("%w: %s is empty, but cluster %s knows node %d with another data directory: a node that has lost its "+
			"data cannot come back under its old identity, since it has forgotten what it voted for and stored",
			ErrEmptied, i.cfg.Dir, FormatClusterID(from.Cluster), own.Node)
	case own.Node == 1:
		return "", fmt.Errorf("%w: %s has lost what it knew: node %d knows cluster %s, which this directory has founded",
			ErrEmptied, i.cfg.Dir, from.Node, FormatClusterID(from.Cluster))
	case !i.blankReportedTo.only(from.Disks[0]):
		return "founder 1 was started anew meanwhile", nil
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

// ClusterName is a cluster's id as Kafka prints it: 22 characters of URL-safe base64.
func FormatClusterID(id [16]byte) string { return base64.RawURLEncoding.EncodeToString(id[:]) }
