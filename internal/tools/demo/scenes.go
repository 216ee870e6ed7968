package demo

import (
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// payments are the records that the scenes send. Each scene counts the copies of the first.
var payments = []Payment{
	{"invoice-1", "40.00"}, {"invoice-2", "12.50"}, {"invoice-3", "7.25"},
	{"invoice-4", "99.90"}, {"invoice-5", "18.00"}, {"invoice-6", "5.75"},
}

// value returns the payment as a record's value.
func (p Payment) value() []byte { return []byte(p.Invoice + ":" + p.Amount) }

func paymentOf(value []byte) Payment {
	invoice, amount, _ := strings.Cut(string(value), ":")
	return Payment{invoice, amount}
}

// script describes a scene.
type script struct {
	name        Scene
	title, text string
	configs     map[string]string // of the topic
	steps       func(*scene) error
	// copies is how often the log must hold the first payment; with orMore, at least. lesson is
	// shown only if it does.
	copies int
	orMore bool
	lesson string
}

// timeouts is how often a request times out in the first two scenes.
const timeouts = 2

func (o Options) scripts() []script {
	scripts := []script{withoutIdempotence(timeouts), withIdempotence(timeouts), withoutKeys, withKeys}
	if o.KillLeader {
		scripts = append(scripts, killLeader)
	}
	if o.OverflowWindow {
		scripts = append(scripts, overflowWindow)
	}
	if o.Duplicates {
		scripts = append(scripts, twoSends, restartedProducer, twoProducers)
	}
	return scripts
}

func withoutIdempotence(timeouts int) script {
	return script{
		name: SceneWithoutIdempotence, title: "Without idempotence",
		text: "A producer sends 3 invoices as one batch to the topic payments. The leader responds " +
			"once all 3 replicas have it. After a timeout the producer retries.",
		// An unplanned election can add a retry, and no guarantee keeps that one out of the log.
		copies: timeouts + 1, orMore: true, lesson: "Every retry was stored.",
		steps: func(s *scene) error { return s.send("A", plain, payments[:3], timeouts) },
	}
}

func withIdempotence(timeouts int) script {
	return script{
		name: SceneWithIdempotence, title: "With idempotence",
		text: "Now each batch carries a producer ID (pid) and a sequence number (seq). The leader " +
			"remembers each producer's last five batches, its window.",
		copies: 1, lesson: "No retry was stored.",
		steps: func(s *scene) error {
			if err := s.send("A", idempotent, payments[:3], timeouts); err != nil {
				return err
			}
			return s.send("A", idempotent, payments[3:5], 0)
		},
	}
}

var withoutKeys = script{
	name: SceneWithoutKeys, title: "Without idempotency keys",
	text: "Idempotence covers only a producer's own retries. The same payment now comes from a " +
		"restarted producer, from a second send call, and from another producer.",
	copies: 4, lesson: "Each had a new producer ID or sequence.",
	steps: func(s *scene) error { return threeDuplicates(s, idempotent) },
}

// threeDuplicates sends the first payment once, and again in each way that is not a retry.
func threeDuplicates(s *scene, m mode) error {
	p, err := s.sendAndTimeOut("A", m, payments[:1])
	if err != nil {
		return err
	}
	p.close()
	if err := s.releaseFollower(); err != nil {
		return err
	}
	for _, step := range []struct{ producer, note string }{
		{"B", "Producer A crashes before its retry. It restarts as B and sends the payment again."},
		{"B", "The application calls send a second time."},
		{"C", "Producer C, in another service, sends the same payment."},
	} {
		s.note("%s", step.note)
		if err := s.send(step.producer, m, payments[:1], 0); err != nil {
			return err
		}
	}
	return nil
}

var killLeader = script{
	name: SceneKillLeader, title: "The leader is killed before the retry",
	text: "The producer ID and sequence are stored with the batch, on every replica. A new leader " +
		"builds its window from its own log.",
	copies: 1, lesson: "The new leader recognized the retry.",
	steps: func(s *scene) error {
		p, err := s.sendAndTimeOut("A", idempotent, payments[:3])
		if err != nil {
			return err
		}
		killed, err := s.killLeader()
		if err != nil {
			return err
		}
		// With a node down, min.insync.replicas=3 cannot be met, so this retry times out too.
		if _, err := s.forward(p, shortTimeout); err != nil {
			return err
		}
		if err := s.restart(killed); err != nil {
			return err
		}
		return s.complete(p)
	},
}

var overflowWindow = script{
	name: SceneOverflowWindow, title: "A sixth batch in flight",
	text: "Client libraries keep at most five batches in flight, because the window holds five. " +
		"This producer writes its own requests and sends six.",
	copies: 2, lesson: "The retry missed the window.",
	steps: func(s *scene) error {
		id, epoch, err := s.initProducerID()
		if err != nil {
			return err
		}
		var batches []rawclient.Batch
		for i, p := range payments[:wire.WindowMax+1] {
			batches = append(batches, rawclient.Idempotent(id, epoch, batch.Sequence(i), p.value()))
		}
		if err := s.slowFollower(); err != nil {
			return err
		}
		if err := s.sendAndDisconnect("A", batches); err != nil {
			return err
		}
		if err := s.releaseFollower(); err != nil {
			return err
		}
		first := batches[0]
		response, err := s.sendRaw("A", first)
		if err != nil || response.Outcome == OutcomeAcknowledged {
			return err
		}
		first.Epoch++
		s.note("%s does not say whether the batch is stored. A client that assumes it is lost "+
			"starts epoch %d and sends it again.", response.Error, first.Epoch)
		_, err = s.sendRaw("A", first)
		return err
	},
}

var twoSends = script{
	name: SceneTwoSends, title: "Duplicate from two send calls",
	text:   "The application calls send twice with the same payment.",
	copies: 2, lesson: "The sequences differ.",
	steps: func(s *scene) error { return sendFromEach(s, "A", "A") },
}

var restartedProducer = script{
	name: SceneRestartedProducer, title: "Duplicate from a restarted producer",
	text:   "A producer stops before it gets a response. A new one sends the payment again.",
	copies: 2, lesson: "The producer ID is new.",
	steps: func(s *scene) error {
		p, err := s.sendAndTimeOut("A", idempotent, payments[:1])
		if err != nil {
			return err
		}
		p.close()
		s.note("Producer A stops before its retry, and producer B takes its place.")
		return s.send("B", idempotent, payments[:1], 0)
	},
}

var twoProducers = script{
	name: SceneTwoProducers, title: "Duplicate from two producers",
	text:   "Two producers send the same payment.",
	copies: 2, lesson: "The producer IDs differ.",
	steps: func(s *scene) error { return sendFromEach(s, "A", "B") },
}

// sendFromEach makes the named producers send the first payment, one after the other.
func sendFromEach(s *scene, producers ...string) error {
	for _, name := range producers {
		if err := s.send(name, idempotent, payments[:1], 0); err != nil {
			return err
		}
	}
	return nil
}
