package api

import (
	"errors"
	"net/http"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
)

// lookUpKey responds to an absent key with an empty list, because 404 also stands for an unknown
// topic and for a node without this route.
func lookUpKey(c *call) (any, error) {
	topic, key := c.r.PathValue("topic"), []byte(c.query.Get("key"))
	if err := keylookup.CheckKey(key); err != nil {
		return nil, badRequest("invalid parameter key: %v", err)
	}

	yield := c.api.clients.turns.Contended
	found, err := keylookup.FindOrYield(c.ctx, c.client, topic, key, yield)
	if err != nil {
		return nil, lookupError(adminclient.AboutTopic(err, kmsg.ACLOperationRead, topic))
	}

	holders := newReading(topic, "by idempotency key")
	for _, h := range found.Holders {
		holders.add(h.Partition, h.Offset)
	}
	c.auditSearch(holders)
	return struct {
		Holders []keylookup.Holder `json:"holders"`
		adminclient.KeyConflicts
		Warnings []string `json:"warnings,omitempty"`
	}{found.Holders, c.admin().KeyConflicts(c.ctx, topic, key, yield), warnings(found.Incomplete)}, nil
}

// lookupError gives the errors of package keylookup their status.
func lookupError(err error) error {
	switch {
	case errors.Is(err, keylookup.ErrNoTopic):
		return rejection(kerr.UnknownTopicOrPartition, err.Error())
	case errors.Is(err, keylookup.ErrNoKeys):
		return newError(http.StatusUnprocessableEntity, "IDEMPOTENCY_KEY_IGNORED", "%v", err)
	case errors.Is(err, keylookup.ErrUnsupported):
		return newError(http.StatusNotImplemented, kerr.UnsupportedVersion.Message, "%v", err)
	case errors.Is(err, keylookup.ErrUnavailable):
		return rejection(kerr.LeaderNotAvailable, err.Error())
	}
	return err
}
