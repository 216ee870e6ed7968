package node

import (
	"encoding/binary"

	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// Transactions is the node's way to the transaction coordinators. No method may block.
type Transactions interface {
	// Join is partition.TransactionHost.JoinTransaction.
	Join(j txn.Join, done func(txn.Ref, error))
	// Check is partition.TransactionHost.CheckTransactions. It may be called while the node opens.
	Check(txn.Participant)
	// Receive gets what another node has passed to SendTransactionMessage, also while this one
	// opens. respond sends a message back. An error means that the message is malformed.
	Receive(from int32, message []byte, respond func([]byte)) error
}

func (h *host) participant() txn.Participant {
	return txn.Participant{Topic: h.id.Topic, Partition: h.id.Partition}
}

// JoinTransaction implements partition.TransactionHost.
func (h *host) JoinTransaction(j txn.Join, done func(txn.Ref, error)) {
	j.Participant = h.participant()
	h.node.cfg.Transactions.Join(j, done)
}

// CheckTransactions implements partition.TransactionHost.
func (h *host) CheckTransactions() { h.node.cfg.Transactions.Check(h.participant()) }

// SendTransactionMessage sends a message to Config.Transactions of another node, through a third
// one if the link to it is down. It does not block, and returns false if it has sent nothing. A
// message that it accepts may still be lost.
func (n *Node) SendTransactionMessage(node int32, message []byte) bool {
	if n.cluster.transport == nil {
		return false
	}
	body := binary.BigEndian.AppendUint32(make([]byte, 0, 8+len(message)), uint32(n.NodeID()))
	body = append(binary.BigEndian.AppendUint32(body, uint32(node)), message...)
	return n.cluster.transport.NotifyBulk(n.relay.nextHop(node), notifyTransactions, body)
}

// receiveTransactionMessage delivers a message, or passes it on if it comes directly from its
// sender.
func (n *Node) receiveTransactionMessage(from transport.NodeID, body []byte) error {
	if len(body) < 8 {
		return peercall.ErrMalformed
	}
	sender, target := int32(binary.BigEndian.Uint32(body)), int32(binary.BigEndian.Uint32(body[4:]))
	switch {
	case target != n.NodeID() && sender != int32(from):
		return peercall.ErrMalformed
	case target != n.NodeID():
		n.cluster.transport.NotifyBulk(transport.NodeID(target), notifyTransactions, body)
	case n.cfg.Transactions != nil:
		return n.cfg.Transactions.Receive(sender, body[8:], func(reply []byte) { n.SendTransactionMessage(sender, reply) })
	}
	return nil
}
