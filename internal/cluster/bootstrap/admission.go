package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

const (
	// AdmitTimeout is the time that IdentityConfig.Admit may take. The transport closes a query
	// after 5 s.
	AdmitTimeout = 4 * time.Second
	// runningWaitMax is how long an applicant waits for the node that it claims to fall silent. The
	// connections of a dead machine last about 3 s. Waiting on would replace a live node at its
	// next restart.
	runningWaitMax = 15 * time.Second
)

// ErrNodeRunning is the error of IdentityConfig.Admit if the claimed node is connected to another.
var ErrNodeRunning = errors.New("cannot replace a running node")

// Application is a blank node's request for admission. Repeating it has no further effect.
type Application struct {
	Cluster metadata.ID `json:"cluster"`
	// Disk is durable on the applicant, which has no state file.
	Disk    metadata.ID `json:"disk"`
	Address string      `json:"address"`
	// Node is the ID to replace or take. If it is 0, the applicant replaces the node that has its
	// address, or else takes the next free ID.
	Node uint32 `json:"node,omitempty"`
	// ReplaceOnly forbids a new ID, so that a mistyped founder list adds no node to a cluster.
	ReplaceOnly bool `json:"replace_only,omitempty"`
}

// Admission is the committed result of an Application.
type Admission struct {
	Node uint32
	// Admitted is the first incarnation of a replica ID that the disk may open.
	Admitted uint32
	// Peers are the other nodes, sorted by ID.
	Peers []Peer
}

// applicationErrors are the errors that keep their meaning in a response, by code.
var applicationErrors = map[string]error{"invalid": ErrJoin, "retired": ErrEmptied, "running": ErrNodeRunning, "self": errSelf}

// remoteError is another node's reason for a rejection.
type remoteError struct {
	text string
	kind error // from applicationErrors, or nil
}

func newRemoteError(text, code string) *remoteError {
	printable := func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}
	return &remoteError{strings.Map(printable, fmt.Sprintf("%.1000s", text)), applicationErrors[code]}
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.kind }

// handleApplication responds with the applicant's new identity, or a rejection.
func (i *Identity) handleApplication(a *Application) []byte {
	own := i.read()
	var admission Admission
	err := a.check(own)
	if err == nil {
		admission, err = i.cfg.Admit(*a)
	}
	if err != nil {
		for code, kind := range applicationErrors {
			if errors.Is(err, kind) {
				return reject(err, code)
			}
		}
		return reject(err, "")
	}

	granted := own.public()
	granted.Node = admission.Node
	granted.Disk = a.Disk
	granted.Admitted = admission.Admitted
	granted.Peers = admission.Peers
	return mustMarshal(granted)
}

// check verifies an application before the node with the identity own decides on it.
func (a *Application) check(own *identityRecord) error {
	switch {
	case !own.bootstrapped() || own.Cluster != a.Cluster || own.Version < versionMin:
		return fmt.Errorf("this node is not a finalized member of cluster %s", FormatClusterID(a.Cluster))
	case a.Disk == metadata.ID{} || a.Node > math.MaxInt32:
		return fmt.Errorf("%w: invalid node %d or disk %x", ErrJoin, a.Node, a.Disk)
	}
	if err := checkAddress(a.Address); err != nil {
		return fmt.Errorf("%w: peer address %w", ErrJoin, err)
	}
	return nil
}

// applicant is a blank node that asks an existing cluster for admission.
type applicant struct {
	*Identity
	send RequestFunc
	// giveUp fires runningWaitMax after the claimed node was first reported as running.
	giveUp *time.Timer
}

func waitForAdmission(detail string) wait {
	return wait{"waiting for admission to the cluster", detail}
}

// apply asks the members among one round's results for admission, one after another.
func (a *applicant) apply(ctx context.Context, results []peerResult) (wait, error) {
	members, err := a.chooseMembers(results)
	if err != nil {
		return wait{}, err
	}

	var reasons []string
	if len(members) == 0 {
		for _, t := range results {
			reasons = append(reasons, fmt.Sprintf("%s: %s", t.address, describe(t.err)))
		}
		return waitForAdmission("no member found: " + strings.Join(reasons, "; ")), nil
	}

	cluster := members[0].resp
	if slices.Contains(cluster.Disks, a.previousDisk) {
		// An application would overwrite the disk ID with which this founder can still join.
		return waitForFounders(fmt.Sprintf("founder lists differ: the cluster was created with this data directory and %s",
			formatFounders(cluster.Founders))), nil
	}

	application, err := a.prepare(cluster.Cluster)
	if err != nil {
		return wait{}, err
	}

	// The decision is committed under the disk ID, so asking several members admits this node once.
	for _, member := range members {
		granted, err := a.ask(ctx, member.address, application)
		if err == nil {
			a.mu.Lock()
			defer a.mu.Unlock()
			return wait{}, a.write(*granted)
		}
		if remote, ok := errors.AsType[*remoteError](err); ok && remote.kind != nil {
			return a.rejected(remote)
		}
		reasons = append(reasons, fmt.Sprintf("%s: %s", member.address, describe(err)))
	}
	return waitForAdmission(strings.Join(reasons, "; ")), nil
}

// describe returns why a seed is of no use. err is nil for a blank founder.
func describe(err error) string {
	if err == nil {
		return "has not joined a cluster yet"
	}
	return strings.TrimPrefix(err.Error(), "request rejected: ")
}

// rejected handles a rejection that no other member would decide differently.
func (a *applicant) rejected(reason *remoteError) (wait, error) {
	if !errors.Is(reason, ErrNodeRunning) {
		return wait{}, reason
	}
	if a.giveUp == nil {
		a.giveUp = time.NewTimer(runningWaitMax)
	}
	select {
	case <-a.giveUp.C:
		return wait{}, fmt.Errorf("%w: %w", ErrJoin, reason)
	default:
		return waitForAdmission(reason.text), nil
	}
}

// chooseMembers returns the results of nodes that can admit this one. It fails if their cluster is
// ambiguous or unexpected.
func (a *applicant) chooseMembers(results []peerResult) ([]peerResult, error) {
	members := slices.DeleteFunc(slices.Clone(results), func(t peerResult) bool { return !t.knowsCluster() })
	found := identityrules.Found{Want: a.cfg.ClusterID}
	for _, t := range members {
		found.Seeds = append(found.Seeds, identityrules.Seed{Address: t.address, Cluster: FormatClusterID(t.resp.Cluster)})
	}
	return members, a.cfg.refusal(found)
}

// prepare makes the disk ID durable, so that a restarted node repeats its application, and keeps a
// founder from helping to create a second cluster.
func (a *applicant) prepare(cluster metadata.ID) (Application, error) {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.found = cluster
	if a.unsaved || a.failed != nil {
		if err := a.write(*a.read()); err != nil {
			return Application{}, err
		}
	}

	return Application{
		Cluster:     cluster,
		Disk:        a.read().Disk,
		Address:     a.cfg.Self,
		Node:        a.cfg.Node,
		ReplaceOnly: len(a.cfg.Join) == 0,
	}, nil
}

// ask sends an application to one member, and returns the identity that it grants.
func (a *applicant) ask(ctx context.Context, address string, application Application) (*identityRecord, error) {
	ctx, cancel := context.WithTimeout(ctx, AdmitTimeout+time.Second)
	defer cancel()

	own := identityRecord{Version: version2, Disk: application.Disk}
	b, err := a.send(ctx, address, mustMarshal(request{identityRecord: own, Application: &application}))
	if err != nil {
		return nil, stableCause(err)
	}

	granted, err := parseResponse(b)
	if err == nil && (granted.Cluster != application.Cluster || granted.Disk != application.Disk ||
		granted.Admitted == 0 || granted.Started) {
		return nil, errors.New("invalid response: not an admission of this disk")
	}
	return granted, err
}
