package bootstrap

import "context"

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
