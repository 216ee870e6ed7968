package command

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// foundersMax bounds the founders: all of them keep the cluster's metadata, and each change of it goes to all.
const foundersMax = 7

// peerOptions are the flags that make a node one of several. None of them is set of a node that is a cluster of its own.
type peerOptions struct {
	listen, advertise string
	founders          []string
}

// check finds mistakes that can be seen from here, and returns the options with advertise set: the entry of this node among
// the founders. place is where the value of a flag was told.
func (o peerOptions) validate(source func(flag string) string) (peerOptions, error) {
	switch {
	case o.listen == "" && o.advertise == "" && o.founders == nil: // an empty list is a mistake
		return o, nil
	case o.listen == "":
		return o, fmt.Errorf("%s: say where the other nodes can connect, as HOST:PORT", source("peer-listen"))
	case len(o.founders) == 0:
		return o, fmt.Errorf("%s: name the nodes that found the cluster, this one among them, as HOST:PORT,HOST:PORT,HOST:PORT", source("founders"))
	}
	if _, port, err := broker.SplitAddress(o.listen); err != nil {
		return o, fmt.Errorf("%s: %w", source("peer-listen"), err)
	} else if port == 0 {
		return o, fmt.Errorf("%s: %q has port 0, and the other nodes could not know which one it is", source("peer-listen"), o.listen)
	}
	o.founders = slices.Clone(o.founders)
	for i, founder := range o.founders { // "a:1, b:1" is a list that people write
		o.founders[i] = strings.TrimSpace(founder)
	}
	if len(o.founders) > foundersMax {
		return o, fmt.Errorf("%s: %d nodes, at most %d can found a cluster", source("founders"), len(o.founders), foundersMax)
	}
	for i, founder := range o.founders {
		if err := validatePeerAddress(founder); err != nil {
			return o, fmt.Errorf("%s: %w", source("founders"), err)
		}
		if slices.Contains(o.founders[:i], founder) {
			return o, fmt.Errorf("%s: %s is named twice", source("founders"), founder)
		}
	}
	flag := "peer-advertise"
	if o.advertise == "" {
		flag, o.advertise = "peer-listen", o.listen
	}
	if !slices.Contains(o.founders, o.advertise) {
		return o, fmt.Errorf("%s: %s, which %s says is this node, is not among %s (--peer-advertise says which one it is)",
			source("founders"), o.advertise, source(flag), strings.Join(o.founders, ","))
	}
	return o, nil
}

// checkPeer says why other nodes could not connect to an address.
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
		return fmt.Errorf("%q is no address that others can connect to", address)
	}
	return nil
}
