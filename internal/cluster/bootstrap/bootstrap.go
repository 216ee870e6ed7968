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

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = time.Second
	// maxFoundingBackoff is lower, because the founders wait for each other in several rounds.
	maxFoundingBackoff = 200 * time.Millisecond
	// requestTimeout limits one round of requests.
	requestTimeout = 2 * time.Second
	// waitLogInterval is the total backoff after which an unchanged wait is logged again.
	waitLogInterval = 10 * time.Second
)

// RequestFunc sends a bootstrap request to the node at address and returns its response.
type RequestFunc func(ctx context.Context, address string, request []byte) ([]byte, error)

// request is the requester's identity, with the highest version that it supports.
type request struct {
	identityRecord
	Application *Application `json:"join,omitempty"`
}

// encodeRequest returns the request with which the node of this identity polls its peers.
func (r identityRecord) encodeRequest(version int) []byte {
	r.Version = version
	return mustMarshal(r)
}

// poll sends the identity r to a peer and returns the response. A peer of an older release gets the
// request again with a lower version, down to versionMin.
func (r identityRecord) poll(ctx context.Context, send RequestFunc, address string) ([]byte, error) {
	for version := versionMax; ; version-- {
		b, err := send(ctx, address, r.encodeRequest(version))
		var resp rejection
		if err != nil || version == versionMin || json.Unmarshal(b, &resp) != nil || !rejectsVersion(resp.Rejected, version) {
			return b, err
		}
	}
}

// rejectsVersion reports whether the reason for a rejection is that a version is too new.
func rejectsVersion(reason string, version int) bool {
	return strings.HasSuffix(reason, fmt.Sprint("a newer version of oncemq: ", version))
}

// response is the responder's identity, or its reason for rejecting the request. The version of a
// blank identity is the one at which that node would create the cluster.
type response struct {
	identityRecord
	Rejected string `json:"refused,omitempty"`
	// Code classifies the rejection of an application; see applicationErrors.
	Code string `json:"code,omitempty"`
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

// errOldRelease means that a peer cannot decode requests of versionMin.
var errOldRelease = errors.New("it runs " + transport.OldReleaseAdvice)

// parseResponse decodes and validates a response. A rejection is a *remoteError or errOldRelease.
func parseResponse(b []byte) (*identityRecord, error) {
	if len(b) > identityBytesMax {
		return nil, fmt.Errorf("response of %d bytes is too large", len(b))
	}
	var resp response
	if err := decodeVersioned(b, &resp); err != nil {
		return nil, fmt.Errorf("malformed response: %w", err)
	}
	if rejectsVersion(resp.Rejected, versionMin) {
		return nil, errOldRelease
	}
	if resp.Rejected != "" {
		return nil, fmt.Errorf("request rejected: %w", newRemoteError(resp.Rejected, resp.Code))
	}
	if err := resp.check(); err != nil {
		return nil, fmt.Errorf("invalid response: %w", err)
	}
	return &resp.identityRecord, nil
}

// decodeResponse decodes and validates the response of the founder with the given ID, or of
// another seed if node is 0.
func (i *Identity) decodeResponse(b []byte, node uint32) (*identityRecord, error) {
	resp, err := parseResponse(b)
	switch {
	case err != nil:
		return nil, err
	case resp.bootstrapped():
		return resp, nil // a member may have moved to any address
	case node == 0:
		return nil, errors.New("has not joined a cluster yet")
	case !slices.Equal(resp.Founders, i.cfg.Founders):
		return nil, fmt.Errorf("founder lists differ: the peer has %s, this node has %s",
			formatFounders(resp.Founders), formatFounders(i.cfg.Founders))
	case resp.Node != node:
		return nil, fmt.Errorf("peer identifies as founder %d", resp.Node)
	}
	return resp, nil
}

// wait is what a round of Bootstrap waits for. It is zero if the node knows its cluster.
type wait struct{ what, detail string }

func waitForFounders(detail string) wait {
	return wait{"waiting for the founders of the cluster", detail}
}

// Bootstrap returns once this node has created a cluster or was admitted to one, and has durably
// recorded it, at once if that is already so. It polls with a backoff from 5 ms to 1 s, and logs
// what it waits for on every change and about every 10 s. It may be called again after a full disk
// (vfs.IsDiskFull). Errors are ErrEmptied, ErrJoin, those of the file system, and ctx's cause.
func (i *Identity) Bootstrap(ctx context.Context, send RequestFunc) error {
	if !i.cfg.hasSeeds() && !i.Bootstrapped() {
		return i.createAlone()
	}

	a := applicant{Identity: i, send: send}
	backoff := minBackoff
	var logged wait
	var sinceLogged time.Duration
	for !i.Bootstrapped() {
		// A founder may create or adopt the cluster from the responses alone. If the cluster exists
		// without this disk, a member must admit it.
		results := i.queryPeers(ctx, send)
		waiting, apply, err := i.decide(results)
		if apply {
			waiting, err = a.apply(ctx, results)
		}
		if err != nil {
			return err
		}
		if waiting == (wait{}) {
			continue
		}

		if i.cfg.OnWaiting != nil {
			i.cfg.OnWaiting(waiting.what + ": " + waiting.detail)
		}
		if (waiting != logged || sinceLogged >= waitLogInterval) && ctx.Err() == nil {
			level := slog.LevelInfo // the nodes rarely start at the same moment
			if waiting == logged {
				level = slog.LevelWarn
			}
			i.cfg.Logger.Log(ctx, level, waiting.what, "node", i.Node(), "waiting", waiting.detail)
			logged = waiting
			sinceLogged = 0
		}

		if !delay.Sleep(ctx, backoff) {
			return fmt.Errorf("bootstrap cluster: %w", context.Cause(ctx))
		}
		sinceLogged += backoff
		backoff = delay.NextBackoff(backoff, minBackoff, maxBackoff)
		if !apply {
			backoff = min(backoff, maxFoundingBackoff)
		}
	}
	return nil
}

// createAlone creates the cluster of a single node.
func (i *Identity) createAlone() (err error) {
	next := identityRecord{Version: i.cfg.version(), Node: 1}
	if next.Disk, err = randomID(i.cfg.Random); err != nil {
		return err
	}
	if next.Cluster, err = randomID(i.cfg.Random); err != nil {
		return err
	}
	next.Disks = []metadata.ID{next.Disk}

	i.mu.Lock()
	defer i.mu.Unlock()
	return i.write(next)
}

// peerResult is the outcome of a request to one address.
type peerResult struct {
	node    uint32 // the address's position in the founder list; 0 if the requester is no founder
	address string
	resp    *identityRecord // nil if err is set
	err     error
}

func (t *peerResult) knowsCluster() bool { return t.err == nil && t.resp.bootstrapped() }

// seeds returns a result to fill in for each configured address but this node's.
func (cfg *IdentityConfig) seeds() []peerResult {
	var results []peerResult
	for at, address := range slices.Concat(cfg.Founders, cfg.Join) {
		if address == cfg.Self || slices.ContainsFunc(results, func(t peerResult) bool { return t.address == address }) {
			continue
		}
		t := peerResult{address: address}
		if at < len(cfg.Founders) && cfg.position() > 0 {
			t.node = uint32(at) + 1
		}
		results = append(results, t)
	}
	return results
}

// errNoResponse hides the cause, because a varying one would be logged repeatedly.
var errNoResponse = errors.New("no response")

// stableCause returns errNoResponse for a failed request, unless an operator must correct the TLS
// settings.
func stableCause(err error) error {
	if mismatch, ok := errors.AsType[*transport.TLSError](err); ok {
		return mismatch
	}
	return errNoResponse
}

// queryPeers sends this node's identity to all seeds concurrently.
func (i *Identity) queryPeers(ctx context.Context, send RequestFunc) []peerResult {
	// Only the reports from now on can make the responses of this round outdated; see adoptCluster.
	i.mu.Lock()
	i.blankReportedTo = firstFounderDisks{}
	own := i.read()
	i.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	results := i.cfg.seeds()
	var all sync.WaitGroup
	for at := range results {
		t := &results[at]
		all.Go(func() {
			if b, err := own.poll(ctx, send, t.address); err != nil {
				t.err = stableCause(err)
			} else {
				t.resp, t.err = i.decodeResponse(b, t.node)
			}
		})
	}
	all.Wait()
	return results
}

// decide creates or adopts the cluster if one round's results allow it. Otherwise it returns what
// it is waiting for, or that this node must apply for admission.
func (i *Identity) decide(results []peerResult) (waiting wait, apply bool, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()

	// A node that is no founder can only apply.
	own := i.read()
	if own.Node == 0 {
		return wait{}, true, nil
	}

	// An existing cluster always comes before a new one.
	for _, t := range results {
		switch {
		case !t.knowsCluster():
		case i.cfg.ClusterID != "" && i.cfg.ClusterID != FormatClusterID(t.resp.Cluster):
			return wait{}, true, nil // the application fails
		case slices.Equal(t.resp.Founders, own.Founders) && t.resp.Disks[own.Node-1] == own.Disk:
			waiting, err = i.adoptCluster(t.resp)
			return waiting, false, err
		}
	}

	// Any other cluster was created without this disk.
	exists := slices.ContainsFunc(results, func(t peerResult) bool { return t.knowsCluster() })
	if exists || i.found != (metadata.ID{}) || i.cfg.ClusterID != "" {
		return wait{}, true, nil
	}

	waiting, err = i.createCluster(results)
	return waiting, false, err
}

// createCluster creates the cluster if this is the first founder and all others are blank. Other
// seeds need not respond, since they may not exist yet. The caller holds mu.
func (i *Identity) createCluster(results []peerResult) (_ wait, err error) {
	// The cluster gets the disks of all founders, and the highest version that all of them support.
	var missing []string
	next := *i.read()
	next.Version = i.cfg.version()
	next.Disks = make([]metadata.ID, len(next.Founders))
	next.Disks[next.Node-1] = next.Disk
	for _, t := range results {
		switch {
		case t.node == 0:
		case t.err != nil:
			missing = append(missing, fmt.Sprintf("founder %d (%s): %v", t.node, t.address, t.err))
		default:
			next.Version = min(next.Version, t.resp.Version)
			next.Disks[t.node-1] = t.resp.Disk
		}
	}

	switch own := i.cfg.mayFound(); {
	case own.Refusal != nil:
		return wait{}, own.Refusal
	case own.Wait != "":
		return waitForFounders(strings.Join(append(missing, own.Wait), "; ")), nil
	case len(missing) > 0:
		return waitForFounders(strings.Join(missing, "; ")), nil
	case next.Node != 1:
		return waitForFounders(fmt.Sprintf("founder 1 (%s): has not created the cluster yet", next.Founders[0])), nil
	case len(next.Founders) > 1 && !i.reached:
		// The polls have proven every address in the list but this node's own.
		return waitForFounders(fmt.Sprintf("founder 1 (%s): no other founder has reached this node at that address",
			i.cfg.Self)), nil
	}

	if next.Cluster, err = randomID(i.cfg.Random); err != nil {
		return wait{}, err
	}
	return wait{}, i.write(next)
}

// adoptCluster durably joins a cluster that was created with this disk. The caller holds mu.
func (i *Identity) adoptCluster(from *identityRecord) (wait, error) {
	next := *i.read()
	switch {
	case next.Node == 1:
		// The first founder records a cluster before it reveals it, so it never has to learn of its
		// own.
		return wait{}, fmt.Errorf("%w: %s is out of date: node %d knows cluster %s, which was created from this directory",
			ErrEmptied, i.cfg.Dir, from.Node, FormatClusterID(from.Cluster))
	case !i.blankReportedTo.only(from.Disks[0]):
		// This node has told another first founder that it is blank, and that one may be creating a
		// second cluster.
		return waitForFounders("founder 1 restarted with a different disk"), nil
	}

	next.Version = from.Version
	next.Upgraded = from.Upgraded
	next.Cluster = from.Cluster
	next.Disks = slices.Clone(from.Disks)
	return wait{}, i.write(next)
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
