package adminclient

import (
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Timeouts limit the waits of a Client. A context's deadline shortens them.
type Timeouts struct {
	// Request limits a request that any node or a coordinator serves.
	Request time.Duration
	// Leader limits the first attempt of a request to a partition's leader, and requests for optional
	// details.
	Leader time.Duration
	// Retry is the time without progress after which Leaders gives up. A later attempt may take twice
	// as long, or Leader if that is longer.
	Retry time.Duration
}

// Client sends administrative requests. It is safe for concurrent use.
type Client struct {
	Kafka    *kgo.Client
	Admin    *kadm.Client
	Timeouts Timeouts
}

// New returns a Client that uses client, which the caller closes. Topic lookups may be as old as the
// client's kgo.MetadataMinAge, which should be RetryInterval.
func New(client *kgo.Client, t Timeouts) *Client {
	return &Client{Kafka: client, Admin: kadm.NewClient(client), Timeouts: t}
}

func (c *Client) topicPages() Paging { return Paging{500, LongPageBytes, c.Timeouts.Request} }

func (c *Client) partitionPages() Paging { return Paging{1000, LongPageBytes, c.Timeouts.Leader} }
