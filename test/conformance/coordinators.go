package main

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// settleTransactionCoordinators creates __transaction_state, and waits until the preferred replica
// of each partition coordinates it. Before that, a request can get a retriable error: first while
// the partitions elect their leaders, and again seconds later, when leader balancing moves some.
func settleTransactionCoordinators(addrs []string) error {
	return eventually(func() error {
		for _, addr := range addrs {
			if err := checkTransactionCoordinators(addr); err != nil {
				return fmt.Errorf("wait for the transaction coordinators at %s: %w", addr, err)
			}
		}
		return nil
	})
}

// checkTransactionCoordinators fails unless the node knows only preferred leaders and has loaded
// its own partitions. It asks for the elections that are missing.
func checkTransactionCoordinators(addr string) error {
	conn, err := rawclient.Dial(addr, rawclient.Options{})
	if err != nil {
		return err
	}
	defer conn.Close()

	// The first lookup creates the topic.
	const transactionKey = 1
	lookup := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: transactionKey, CoordinatorKey: "any"}
	found, err := rawclient.Roundtrip[*kmsg.FindCoordinatorResponse](conn, lookup)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(found.ErrorCode); err != nil {
		return fmt.Errorf("find a coordinator: %w", err)
	}

	if err := checkPreferredLeaders(conn, metadata.TransactionsTopic); err != nil {
		return err
	}

	// A listing succeeds only once the node has loaded every partition that it leads.
	listed, err := rawclient.Roundtrip[*kmsg.ListTransactionsResponse](conn, kmsg.NewPtrListTransactionsRequest())
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(listed.ErrorCode); err != nil {
		return fmt.Errorf("list transactions: %w", err)
	}
	return nil
}

// checkPreferredLeaders fails unless each partition of a topic is led by its preferred replica, and
// asks for an election in those that are not.
func checkPreferredLeaders(conn *rawclient.Client, name string) error {
	resp, err := conn.Metadata(name)
	if err != nil {
		return err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) == 0 {
		return fmt.Errorf("the metadata has no partitions of %s", name)
	}

	var errs []error
	for _, p := range resp.Topics[0].Partitions {
		if preferred := p.Replicas[0]; p.Leader != preferred {
			errs = append(errs, fmt.Errorf("%s/%d is led by node %d, not %d", name, p.Partition, p.Leader, preferred))
			errs = append(errs, conn.ElectPreferredLeader(rawclient.Topic{Name: name}, p.Partition))
		}
	}
	return errors.Join(errs...)
}
