package serve

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// foundersMax limits the founding voters, because every metadata change is replicated to all of
// them.
const foundersMax = 7

// joinMax limits the addresses of --join, which are all dialed at once.
const joinMax = 32

// peerOptions holds the cluster flags. All are empty for a single-node cluster.
type peerOptions struct {
	listen, advertise string
	founders, join    []string
	nodeID            int32
}

// validate checks the flags without contacting other nodes. It returns the options with advertise
// set. empty says that the data directory belongs to no cluster, and source names where a flag's
// value was set.
func (o peerOptions) validate(empty bool, source func(flag string) string) (_ peerOptions, err error) {
	switch {
	case o.nodeID < 0:
		return o, fmt.Errorf("%s: invalid value %d: must be at least 1", source("node-id"), o.nodeID)
	case o.listen == "" && o.advertise == "" && o.founders == nil && o.join == nil: // an empty list is an error
		return o, nil
	case o.listen == "":
		return o, fmt.Errorf("%s: HOST:PORT is required for a node of a cluster", source("peer-listen"))
	case o.join != nil && len(o.join) == 0:
		return o, fmt.Errorf("%s: the peer address of at least one node of the cluster is required: HOST:PORT", source("join"))
	case len(o.founders)+len(o.join) == 0 && (empty || o.founders != nil):
		return o, fmt.Errorf("%s: a list of the founding voters, including this node, is required: HOST:PORT,HOST:PORT,HOST:PORT; "+
			"or use --join to join an existing cluster", source("founders"))
	}
	for _, address := range broker.SplitList(o.listen) {
		if _, port, err := broker.SplitAddress(address); err != nil {
			return o, fmt.Errorf("%s: %w", source("peer-listen"), err)
		} else if port == 0 {
			return o, fmt.Errorf("%s: %q has port 0, but the other nodes need a fixed port", source("peer-listen"), address)
		}
	}
	if o.founders, err = parsePeerList(o.founders, foundersMax); err != nil {
		return o, fmt.Errorf("%s: %w", source("founders"), err)
	}
	if o.join, err = parsePeerList(o.join, joinMax); err != nil {
		return o, fmt.Errorf("%s: %w", source("join"), err)
	}
	return o.resolveAdvertise(source)
}

// resolveAdvertise sets and checks the address that the other nodes dial.
func (o peerOptions) resolveAdvertise(source func(flag string) string) (peerOptions, error) {
	flag := "peer-advertise"
	if o.advertise == "" {
		flag, o.advertise = "peer-listen", broker.MainAddress(o.listen)
		for _, address := range broker.SplitList(o.listen) {
			if slices.Contains(o.founders, address) {
				o.advertise = address
			}
		}
	}
	if len(o.founders) > 0 && len(o.join) == 0 && !slices.Contains(o.founders, o.advertise) {
		return o, fmt.Errorf("%s: this node's address %s (from %s) is not among %s; set --peer-advertise to its entry, "+
			"or add --join if it is no founder", source("founders"), o.advertise, source(flag), strings.Join(o.founders, ","))
	}
	if err := validatePeerAddress(o.advertise); err != nil {
		return o, fmt.Errorf("%s: %w; set --peer-advertise to the address that the other nodes dial", source(flag), err)
	}
	return o, nil
}

// parsePeerList returns a list of at most limit distinct peer addresses, without spaces around
// them.
func parsePeerList(list []string, limit int) (addresses []string, err error) {
	if len(list) > limit {
		return nil, fmt.Errorf("%d nodes, at most %d are allowed", len(list), limit)
	}
	for _, address := range list {
		address = strings.TrimSpace(address)
		if err := validatePeerAddress(address); err != nil {
			return nil, err
		}
		if slices.Contains(addresses, address) {
			return nil, fmt.Errorf("%s is given more than once", address)
		}
		addresses = append(addresses, address)
	}
	return addresses, nil
}

// validatePeerAddress returns an error if other nodes could not dial address.
func validatePeerAddress(address string) error {
	host, port, err := broker.SplitAddress(address)
	switch {
	case err != nil:
		return err
	case port == 0:
		return fmt.Errorf("%q has port 0", address)
	}
	if err := metadata.CheckHost(host); err != nil {
		return fmt.Errorf("%q: %w", address, err)
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		return fmt.Errorf("%q is a wildcard address, which other nodes cannot dial", address)
	}
	return nil
}
