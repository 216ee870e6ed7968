package producer

import "context"

// hurry suspends linger.ms while a flush or a blocked send waits for buffered records. Producer.mu
// guards it.
type hurry struct {
	waiters int
	ctx     context.Context // ends when the last waiter leaves
	cancel  context.CancelFunc
}

// suspendLinger suspends linger.ms until resumeLinger is called. p.mu must be held for both.
func (p *Producer) suspendLinger() {
	p.hurry.waiters++
	if p.hurry.waiters == 1 {
		p.hurry.ctx, p.hurry.cancel = context.WithCancel(context.Background())
		for _, c := range p.clients {
			p.flushIfHurried(c)
		}
	}
}

func (p *Producer) resumeLinger() {
	p.hurry.waiters--
	if p.hurry.waiters == 0 {
		p.hurry.cancel()
	}
}

// flushIfHurried keeps c flushing while linger.ms is suspended and c has records. One flush is not
// enough, because a record reaches franz-go only after it has entered the buffer. p.mu must be held.
func (p *Producer) flushIfHurried(c *client) {
	ctx := p.hurry.ctx
	if p.hurry.waiters == 0 || c.flushing == ctx || c.records == 0 || p.config.Linger == 0 {
		return
	}
	c.flushing = ctx
	go func() {
		for again := true; again; {
			_ = c.kafka.Flush(ctx)
			p.mu.Lock()
			if again = ctx.Err() == nil && c.records > 0; !again && c.flushing == ctx {
				c.flushing = nil
			}
			p.mu.Unlock()
		}
	}()
}
