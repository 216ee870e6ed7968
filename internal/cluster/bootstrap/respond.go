package bootstrap

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// HandleRequest responds to a bootstrap request, which may be arbitrary bytes. It blocks while the
// identity file is being written, and in IdentityConfig.Admit. Requests and responses have at most
// 64 KiB.
func (i *Identity) HandleRequest(b []byte) []byte {
	req, err := decodeRequest(b)
	if err == nil && req.Application != nil {
		return i.handleApplication(req.Application)
	}
	if nonce := i.probe.Load(); err == nil && nonce != nil && req.Disk == *nonce {
		return reject(errSelf, "self")
	}

	// The lock is taken only now, because an admission waits for the metadata and may write the
	// identity.
	i.mu.Lock()
	defer i.mu.Unlock()
	if err != nil {
		i.logRejection(nil, err.Error())
		return reject(err, "")
	}

	own := i.read().public()
	requester := &req.identityRecord
	switch {
	case own.bootstrapped():
		return mustMarshal(own) // whatever the requester's list, it may apply for admission
	case i.found != metadata.ID{}:
		return reject(fmt.Errorf("this node waits for admission to cluster %s", FormatClusterID(i.found)), "")
	case requester.Node == 0 || own.Node == 0 || i.cfg.ClusterID != "":
		return reject(errors.New("this node has not joined a cluster yet"), "")
	}
	return i.respondToFounder(requester)
}

// respondToFounder is a blank founder's response to the poll of another. The caller holds mu.
func (i *Identity) respondToFounder(requester *identityRecord) []byte {
	err := i.checkRequester(requester)
	if err == nil {
		err = i.ensureDurable(requester)
	}
	if err != nil {
		i.logRejection(requester, err.Error())
		return reject(err, "")
	}
	i.reached = true

	// The report that this node is blank lets the first founder create a cluster.
	if d := i.cfg.mayFound(); d != (identityrules.Decision{}) {
		return reject(cmp.Or(d.Refusal, errors.New(d.Wait)), "")
	}
	if requester.Node == 1 {
		i.blankReportedTo.add(requester.Disk)
	}
	delete(i.lastRejection, requester.Node)

	resp := i.read().public()
	resp.Version = min(i.cfg.version(), requester.Version)
	return mustMarshal(resp)
}

// rejection is the encoding of a response without an identity.
type rejection struct {
	Version  int    `json:"version"`
	Rejected string `json:"refused"`
	Code     string `json:"code,omitempty"`
}

// reject encodes a rejection. Its version is the lowest, so that every requester can decode it.
func reject(reason error, code string) []byte {
	return mustMarshal(rejection{Version: version1, Rejected: reason.Error(), Code: code})
}

func decodeRequest(b []byte) (*request, error) {
	if len(b) > identityBytesMax {
		return nil, fmt.Errorf("request of %d bytes is too large", len(b))
	}
	var requester request
	if err := decodeVersioned(b, &requester); err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}
	if err := requester.check(); err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}
	if requester.Node > uint32(len(requester.Founders)) {
		return nil, errors.New("invalid request: the node is no founder")
	}
	return &requester, nil
}

func (i *Identity) checkRequester(requester *identityRecord) error {
	switch {
	case requester.Version < versionMin:
		return fmt.Errorf("node %d runs %s", requester.Node, transport.OldReleaseAdvice)
	case !slices.Equal(requester.Founders, i.read().Founders):
		return fmt.Errorf("founder lists differ: node %d has %s, node %d has %s",
			requester.Node, formatFounders(requester.Founders), i.read().Node, formatFounders(i.read().Founders))
	case requester.Node == i.read().Node:
		return fmt.Errorf("two nodes were started as founder %d, %s", i.read().Node, i.cfg.Self)
	}
	return nil
}

// ensureDurable writes an unsaved identity before it is reported to the first founder, which alone
// acts on blank reports. It fails while the file's content is unknown. The caller holds mu.
func (i *Identity) ensureDurable(requester *identityRecord) error {
	err := i.failed
	if i.unsaved && requester.Node == 1 {
		err = i.write(*i.read())
	}
	if err != nil {
		return fmt.Errorf("node %d failed to write its identity: %w", i.read().Node, err)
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
