package identityrules

import (
	"slices"
	"strings"
)

// Pinned compares a directory with --cluster-id, before anything is written to it.
type Pinned struct {
	Want, Stored  string // cluster IDs; Stored is empty if the directory has none
	Path          string // absolute, because a relative one would hide a wrong working directory
	Joins, Founds bool   // --join and --founders are set
}

func (p Pinned) decide(string) Decision {
	remedy := "or start without --cluster-id to create a new cluster"
	switch {
	case p.Stored == p.Want, p.Stored == "" && p.Joins: // Found checks the cluster to join
		return Decision{}
	case p.Stored != "":
		return refuse(ErrWrongCluster, "expected cluster %s in %s, found %s", p.Want, p.Path, p.Stored)
	case p.Founds:
		remedy = "add --join to replace a dead disk, " + remedy
	}
	return refuse(ErrNoCluster, "expected cluster %s in %s; check that the volume is mounted, %s", p.Want, p.Path, remedy)
}

// Found lists the seeds that belong to a cluster, before an empty directory applies to them.
type Found struct {
	Want  string // --cluster-id, or empty
	Seeds []Seed
}

func (f Found) decide(string) Decision {
	for _, s := range f.Seeds {
		switch first := f.Seeds[0]; {
		case f.Want != "" && s.Cluster != f.Want:
			return refuse(ErrJoin, "%s belongs to cluster %s, but --cluster-id is %s", s.Address, s.Cluster, f.Want)
		case s.Cluster != first.Cluster:
			return refuse(ErrJoin, "%s belongs to cluster %s, but %s to cluster %s; list the nodes of one cluster",
				first.Address, first.Cluster, s.Address, s.Cluster)
		}
	}
	return Decision{}
}

// Identity is what a directory has stored about its node.
type Identity struct {
	Node      uint32
	Founders  []string
	Cluster   string
	Member    bool // the directory belongs to a cluster
	Finalized bool // that cluster is above version 1, so addresses can change
	MultiNode bool // that cluster has, or may have, other nodes
}

// Configured compares a directory's identity with the flags of the process.
type Configured struct {
	Stored         *Identity // nil if the directory is empty
	Node           uint32    // --node-id, or 0
	Self           string    // the peer address, or empty
	Founders, Join []string
}

func (c Configured) decide(dir string) Decision {
	r, position := c.Stored, uint32(slices.Index(c.Founders, c.Self)+1)
	if r == nil || !r.Member {
		return c.decideBlank(dir, position)
	}
	single := len(r.Founders) == 0 && !r.MultiNode
	switch {
	case c.Node != 0 && c.Node != r.Node:
		return refuse(ErrJoin, "%s belongs to node %d, but --node-id is %d", dir, r.Node, c.Node)
	case single && len(c.Founders) > 0 && len(c.Join) == 0:
		return refuse(ErrFounders, "%s is the data directory of a single-node cluster; start it without founders, "+
			"or use an empty directory; to add nodes to it, start those with --join", dir)
	case single && !r.Finalized && c.Self != "":
		return refuse(ErrJoin, "%s is the data directory of a single-node cluster at version 1; to add nodes to it, start it "+
			"once without --peer-listen first; to join another cluster, use an empty directory",
			dir)
	case r.Finalized && r.MultiNode && c.Self == "":
		return refuse(ErrFounders, "%s belongs to node %d of a cluster of several nodes and must be started with --peer-listen",
			dir, r.Node)
	case r.Finalized || single:
		return Decision{}
	case len(c.Founders) == 0:
		return refuse(ErrFounders, "%s belongs to founder %d of %s and must be started with that list",
			dir, r.Node, strings.Join(r.Founders, ","))
	case r.Node != position || !slices.Equal(r.Founders, c.Founders):
		return refuse(ErrFounders, "%s belongs to founder %d of %s, but was started as %s of %s; cluster %s was formed with that "+
			"list, which cannot change before the node has started once with this release", dir, r.Node,
			strings.Join(r.Founders, ","), c.Self, strings.Join(c.Founders, ","), r.Cluster)
	}
	return Decision{}
}

// decideBlank keeps a forgotten flag from turning a node into a cluster of its own.
func (c Configured) decideBlank(dir string, position uint32) Decision {
	seeds := slices.Concat(c.Founders, c.Join)
	switch {
	case position > 0 && c.Node != 0 && c.Node != position:
		return refuse(ErrFounders, "--node-id is %d, but this node is founder %d", c.Node, position)
	case position == 0 && len(seeds) > 0 && !slices.ContainsFunc(seeds, func(s string) bool { return s != c.Self }):
		return refuse(ErrJoin, "%s is empty, so --join needs the address of another node", dir)
	case len(seeds) > 0:
		return Decision{}
	case c.Stored != nil && c.Stored.Node > 0:
		return refuse(ErrFounders, "%s was started as founder %d of %s and has not joined a cluster; start it with a founder list, "+
			"or empty it to run a single node", dir, c.Stored.Node, strings.Join(c.Stored.Founders, ","))
	case c.Stored != nil:
		return refuse(ErrJoin, "%s was started with --join and has not been admitted; start it with --join, "+
			"or empty it to run a single node", dir)
	case c.Self != "":
		return refuse(ErrFounders, "%s is empty, so --peer-listen needs --founders or --join", dir)
	case c.Node > 1:
		return refuse(ErrJoin, "--node-id %d needs --join; a single node is node 1", c.Node)
	}
	return Decision{}
}
