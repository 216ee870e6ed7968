package api

import (
	"errors"
	"net/http"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/keylookup"
)

// lookUpKey responds to an absent key with an empty list, because 404 also stands for an unknown
// topic and for a node without this route.
func lookUpKey(c *call) (any, error) {
	key := []byte(c.query.Get("key"))
	if err := keylookup.CheckKey(key); err != nil {
		return nil, badRequest("invalid parameter key: %v", err)
	}
	found, err := keylookup.FindOrYield(c.ctx, c.client, c.r.PathValue("topic"), key, c.api.clients.turns.Contended)
	switch {
	case errors.Is(err, keylookup.ErrNoTopic):
		return nil, rejection(kerr.UnknownTopicOrPartition, err.Error())
	case errors.Is(err, keylookup.ErrNoKeys):
		return nil, newError(http.StatusUnprocessableEntity, "IDEMPOTENCY_KEY_IGNORED", "%v", err)
	case errors.Is(err, keylookup.ErrUnsupported):
		return nil, newError(http.StatusNotImplemented, kerr.UnsupportedVersion.Message, "%v", err)
	case errors.Is(err, keylookup.ErrUnavailable):
		return nil, rejection(kerr.LeaderNotAvailable, err.Error())
	case err != nil:
		return nil, err
	}
	return struct {
		Holders  []keylookup.Holder `json:"holders"`
		Warnings []string           `json:"warnings,omitempty"`
	}{found.Holders, warnings(found.Incomplete)}, nil
}
