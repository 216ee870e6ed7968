package bootstrap

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/identityrules"
)

// errSelf is the response of a process to its own probe, which has reached it under another name.
var errSelf = errors.New("this is the requester's own address")

// ProbeSeeds asks the seeds of a node that belongs to a cluster who they are, for up to 2 s. It asks
// nobody if the configuration has only the original founder list.
func (i *Identity) ProbeSeeds(ctx context.Context, send RequestFunc) (identityrules.Probed, error) {
	own := i.read()
	if !own.bootstrapped() || len(i.cfg.Join) == 0 && slices.Equal(own.Founders, i.cfg.Founders) {
		return identityrules.Probed{}, nil
	}

	// The probe carries a random disk ID. By it this process recognizes a probe that reaches
	// itself, and does not take itself for a copy.
	nonce, err := randomID(i.cfg.Random)
	if err != nil {
		return identityrules.Probed{}, err
	}
	i.probe.Store(&nonce)

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	seeds := i.cfg.seeds()
	probed := identityrules.Probed{
		Cluster:     FormatClusterID(own.Cluster),
		Seeds:       make([]identityrules.Seed, len(seeds)),
		Alone:       !own.multiNode(),
		JoinsOthers: len(i.cfg.Join) > 0 && !slices.Contains(i.cfg.Join, i.cfg.Self) && i.cfg.position() == 0,
	}

	var all sync.WaitGroup
	for at, t := range seeds {
		all.Go(func() {
			seed := &probed.Seeds[at]
			seed.Address = t.address
			if b, err := send(ctx, t.address, mustMarshal(identityRecord{Version: version2, Disk: nonce})); err == nil {
				seed.Finding, seed.Cluster = own.classify(b)
			}
			if seed.Finding == identityrules.Member {
				cancel()
			}
		})
	}
	all.Wait()
	return probed, nil
}

// classify returns who has sent a response to the probe of the node with the identity r.
func (r *identityRecord) classify(response []byte) (_ identityrules.Finding, cluster string) {
	switch other, err := parseResponse(response); {
	case errors.Is(err, errSelf):
		return identityrules.Self, ""
	case err != nil || !other.bootstrapped():
		return identityrules.Blank, ""
	case other.Cluster != r.Cluster:
		return identityrules.Foreign, FormatClusterID(other.Cluster)
	case other.Disk == r.Disk:
		return identityrules.Twin, ""
	}
	return identityrules.Member, ""
}

// MemberAt returns the ID of the node of this cluster that responds at a peer address within 2 s,
// or 0. A node that waits for admission does not count. The error is that of send.
func (i *Identity) MemberAt(ctx context.Context, send RequestFunc, address string) (uint32, error) {
	own := i.read()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	b, err := send(ctx, address, mustMarshal(identityRecord{Version: version2, Disk: own.Disk}))
	if err != nil {
		return 0, err
	}
	if resp, err := parseResponse(b); err == nil && resp.Cluster == own.Cluster {
		return resp.Node, nil
	}
	return 0, nil
}
