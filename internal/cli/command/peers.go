package command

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

// peerOptions holds the cluster flags. All are empty for a single-node cluster.
type peerOptions struct {
	listen, advertise string
	founders          []string
}

// validate checks the flags without contacting other nodes. It returns the options with advertise
// set to this node's entry in founders. source names where a flag's value was set.
func (o peerOptions) validate(source func(flag string) string) (peerOptions, error) {
	switch {
	case o.listen == "" && o.advertise == "" && o.founders == nil: // an empty list is an error
		return o, nil
	case o.listen == "":
		return o, fmt.Errorf("%s: HOST:PORT is required for a node of a cluster", source("peer-listen"))
	case len(o.founders) == 0:
		return o, fmt.Errorf("%s: a list of the founding voters, including this node, is required: HOST:PORT,HOST:PORT,HOST:PORT", source("founders"))
	}
	for _, address := range broker.SplitList(o.listen) {
		if _, port, err := broker.SplitAddress(address); err != nil {
			return o, fmt.Errorf("%s: %w", source("peer-listen"), err)
		} else if port == 0 {
			return o, fmt.Errorf("%s: %q has port 0, but the other nodes need a fixed port", source("peer-listen"), address)
		}
	}
	o.founders = slices.Clone(o.founders)
	for i, founder := range o.founders { // accept "a:1, b:1"
		o.founders[i] = strings.TrimSpace(founder)
	}
	if len(o.founders) > foundersMax {
		return o, fmt.Errorf("%s: %d nodes, at most %d are allowed", source("founders"), len(o.founders), foundersMax)
	}
	for i, founder := range o.founders {
		if err := validatePeerAddress(founder); err != nil {
			return o, fmt.Errorf("%s: %w", source("founders"), err)
		}
		if slices.Contains(o.founders[:i], founder) {
			return o, fmt.Errorf("%s: %s is given more than once", source("founders"), founder)
		}
	}
	flag := "peer-advertise"
	if o.advertise == "" {
		flag, o.advertise = "peer-listen", o.listen
		for _, address := range broker.SplitList(o.listen) {
			if slices.Contains(o.founders, address) {
				o.advertise = address
			}
		}
	}
	if !slices.Contains(o.founders, o.advertise) {
		return o, fmt.Errorf("%s: this node's address %s (from %s) is not among %s; set --peer-advertise to its entry",
			source("founders"), o.advertise, source(flag), strings.Join(o.founders, ","))
	}
	return o, nil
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
