package broker

import (
	"context"
	"errors"

	"github.com/oncemq/oncemq/internal/cluster/admin"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// serverNode adapts a node to request.Node.
type serverNode struct {
	*node.Node
	*admin.Admin
	dir string // the data directory, absolute
}

func (n serverNode) Up(id int32) bool { return n.Available(id) }

func (n serverNode) Disk() request.Disk {
	disk := request.Disk{Dir: n.dir}
	var err error
	if disk.Usable, disk.Total, err = n.Space(); err != nil {
		disk.Usable, disk.Total = -1, -1
	}
	return disk
}

func (n serverNode) Partition(topic [16]byte, index int32) (request.Partition, bool) {
	p, ok := n.Node.Partition(topic, index)
	if !ok {
		return nil, false
	}
	return p, true
}

func (n serverNode) Leadership(topic *metadata.Topic, partition int32) request.Leadership {
	return request.Leadership(n.Node.Leadership(topic, partition))
}

func (n serverNode) CreateTopic(ctx context.Context, topic request.NewTopic, validateOnly bool) (*metadata.Topic, error) {
	return n.Node.CreateTopic(ctx, node.NewTopic(topic), validateOnly)
}

func (n serverNode) ElectLeader(ctx context.Context, topic *metadata.Topic, partition int32) error {
	err := n.Node.ElectLeader(ctx, topic, partition)
	switch {
	case errors.Is(err, node.ErrNoLeader):
		return errcode.ErrNoLeader
	case errors.Is(err, node.ErrElectionNotNeeded):
		return errcode.ErrElectionNotNeeded
	case errors.Is(err, node.ErrPreferredNotAvailable):
		return errcode.ErrPreferredNotAvailable
	}
	return err
}

// groupsNode adapts a node to coordinator.Node.
type groupsNode struct{ *node.Node }

func (n groupsNode) Partition(topic [16]byte, index int32) (coordinator.Partition, bool) {
	p, ok := n.Node.Partition(topic, index)
	if !ok {
		return nil, false
	}
	return p, true
}
