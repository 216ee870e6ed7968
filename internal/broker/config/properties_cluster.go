package config

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// quorumProperties list the nodes that hold a Kafka cluster's metadata.
var quorumProperties = []string{"controller.quorum.voters", "controller.quorum.bootstrap.servers", "zookeeper.connect"}

const foundersHint = "set --founders and --peer-listen on every node, or remove this setting to run a single node"

// checkCluster rejects the file of a node of a larger Kafka cluster unless the founders are set.
// Each node would otherwise start a cluster of its own. note is for the file's warning.
func (c *Config) checkCluster() (note string, err error) {
	p := c.properties
	founders, err := c.flags.GetStringSlice("founders")
	if err != nil {
		return "", err
	}
	roles := p.list("process.roles")
	if len(roles) > 0 && !slices.Contains(roles, "broker") {
		return "", p.errorf("process.roles", "every OnceMQ node is a broker; there are no separate controller nodes")
	}
	if c.IsSet("join") || len(founders) == 0 && c.IsSet("peer-listen") {
		if id, _, _ := p.nodeID(); len(founders) > 1 && id >= 1 && id <= len(founders) {
			return c.applyNodeID(founders)
		}
		return "", c.applyJoiningNodeID() // this node creates no cluster of its own
	}
	if len(founders) < 2 {
		if len(roles) > 0 && !slices.Contains(roles, "controller") {
			return "", p.errorf("process.roles", "this broker belongs to a cluster of several nodes; %s", foundersHint)
		}
		for _, name := range quorumProperties {
			if nodes := len(p.list(name)); nodes > 1 {
				return "", p.errorf(name, "lists %d nodes, but this node would form a cluster of its own; %s", nodes, foundersHint)
			}
		}
		for _, name := range []string{"default.replication.factor", "offsets.topic.replication.factor"} {
			replicas, _ := strconv.Atoi(p.values[name])
			if replicas > 1 && c.Source(settingsPrefix+name) == p.source(name) {
				return "", p.errorf(name, "needs %d nodes, but this node would form a cluster of its own; %s", replicas, foundersHint)
			}
		}
	}
	return c.applyNodeID(founders)
}

// nodeID returns node.id or else broker.id, and its name. id is negative if neither is set.
func (p *properties) nodeID() (id int, name string, err error) {
	name = "node.id"
	if p.values[name] == "" {
		name = "broker.id"
	}
	if id, err = strconv.Atoi(cmp.Or(p.values[name], "-1")); err != nil {
		return 0, name, p.errorf(name, "invalid value %.100q: must be an integer", p.values[name])
	}
	return id, name, nil
}

// applyJoiningNodeID makes node.id the default of --node-id.
func (c *Config) applyJoiningNodeID() error {
	p := c.properties
	id, name, err := p.nodeID()
	if err != nil || id < 0 || c.IsSet("node-id") {
		return err
	}
	c.entries["node-id"] = entry{strconv.Itoa(id), p.source(name)}
	if id == 0 || c.flags.Set("node-id", strconv.Itoa(id)) != nil {
		return p.errorf(name, "must be from 1 to %d", math.MaxInt32)
	}
	return nil
}

// applyNodeID makes node.id select this node among the founders, or checks that it agrees with the
// selection. A single node is always node 1, which makes no difference to its clients.
func (c *Config) applyNodeID(founders []string) (note string, err error) {
	p := c.properties
	id, name, err := p.nodeID()
	switch {
	case err != nil:
		return "", err
	case id < 0: // Kafka would generate an ID
		return "", nil
	case len(founders) < 2 && id != 1:
		p.ignored = append(p.ignored, name)
		return fmt.Sprintf("this node is node 1 of a single-node cluster, not node %d", id), nil
	case len(founders) < 2:
		return "", nil
	case id < 1 || id > len(founders):
		return "", p.errorf(name, "must be this node's position in --founders, from 1 to %d", len(founders))
	}
	own := strings.Split(cmp.Or(c.entries["peer-advertise"].value, c.entries["peer-listen"].value), ",")
	position := 1 + slices.IndexFunc(founders, func(founder string) bool { return slices.Contains(own, strings.TrimSpace(founder)) })
	switch {
	case position == 0 && !c.IsSet("peer-advertise"):
		c.entries["peer-advertise"] = entry{strings.TrimSpace(founders[id-1]), p.source(name)}
		return "", c.flags.Set("peer-advertise", c.entries["peer-advertise"].value)
	case position != 0 && position != id:
		return "", p.errorf(name, "is %d, but a node's ID is its position in --founders, which is %d", id, position)
	}
	return "", nil
}
