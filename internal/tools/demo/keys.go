package demo

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
)

// conflicting is the first payment with another amount.
var conflicting = Payment{payments[0].Invoice, "45.00"}

var withKeys = script{
	name: SceneWithKeys, title: "With idempotency keys", configs: settings.RecommendedKeys(),
	text: `Now the topic is that of "oncemq topic create payments --idempotency-keys", and each ` +
		"record has its invoice in the header " + keyHeader + ". A key holds in all partitions for " +
		"30 days. The cost: while one partition is unavailable, the topic accepts no new key.",
	copies: 1, lesson: "No copy was stored.",
	steps: func(s *scene) error {
		if err := threeDuplicates(s, keyed); err != nil {
			return err
		}
		client, err := kgo.NewClient(append(adminclient.Options(), kgo.SeedBrokers(s.brokers.Addrs()...),
			kgo.DisableClientMetrics(), kgo.MetadataMinAge(retryBackoff), kgo.RequestTimeoutOverhead(sceneTimeout))...)
		if err != nil {
			return err
		}
		defer client.Close()
		admin := adminclient.New(client, adminclient.Timeouts{})
		if err := s.sendToAddedPartition(admin); err != nil {
			return err
		}
		if err := s.sendConflict(admin); err != nil {
			return err
		}
		return s.lookUpKey(client)
	},
}

// sendToAddedPartition adds partition 1, and makes a new producer send the first payment to it.
func (s *scene) sendToAddedPartition(admin *adminclient.Client) error {
	added, err := admin.Admin.UpdatePartitions(s.ctx, 2, topicName)
	if err == nil {
		err = added.Error()
	}
	if err != nil {
		return fmt.Errorf("add a partition: %w", err)
	}
	s.added = &observation{}
	if err := s.observe(); err != nil {
		return err
	}
	s.note("The topic gets a second partition, and producer D sends the payment there.")
	p, err := s.producer("D", keyed)
	if err != nil {
		return err
	}
	p.partition = 1
	p.send(payments[:1])
	return s.complete(p)
}

// sendConflict sends a known key with another amount, and reads the rejected conflict back.
func (s *scene) sendConflict(admin *adminclient.Client) error {
	s.note("Producer B sends %s with another amount, %s. That is a conflict.", conflicting.Invoice, conflicting.Amount)
	p, err := s.producer("B", keyed)
	if err != nil {
		return err
	}
	p.send([]Payment{conflicting})
	switch err := s.complete(p); {
	case err == nil:
		s.violations = append(s.violations, "The conflict should be rejected.")
		return nil
	case !errors.Is(err, kerr.InvalidRecord):
		return err
	}

	page, err := admin.Conflicts(s.ctx, adminapi.ConflictsArguments{
		Topic: topicName, Limit: adminapi.ConflictsMax, MaxBytes: adminapi.ConflictPageBytesMax,
	})
	if err != nil {
		return fmt.Errorf("read the conflicts: %w", err)
	}
	if len(page.Conflicts) != 1 || paymentOf(page.Conflicts[0].Value) != conflicting {
		s.violations = append(s.violations, "The conflict should be kept once.")
		return nil
	}
	s.note(`"oncemq key conflicts %s" shows the conflict: %s for %s.`, topicName, conflicting.Amount, conflicting.Invoice)
	return nil
}

// lookUpKey asks the brokers where the first payment is stored.
func (s *scene) lookUpKey(client *kgo.Client) error {
	key := payments[0].Invoice
	found, err := keylookup.Find(s.ctx, client, topicName, []byte(key))
	if err != nil {
		return fmt.Errorf("look up %s: %w", key, err)
	}
	for _, h := range found.Holders {
		s.note(`"oncemq key get %s %s" finds partition %d, offset %d.`, topicName, key, h.Partition, h.Offset)
	}
	isOriginal := func(h keylookup.Holder) bool { return h.Partition == 0 && h.Offset == int64(s.seen.offsetOfKey(key)) }
	if !slices.ContainsFunc(found.Holders, isOriginal) {
		s.violations = append(s.violations, "The lookup should find the stored payment.")
	}
	return nil
}
