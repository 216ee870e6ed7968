package broker

// AwaitAdvertiseCheck waits until the broker has checked its advertised address.
func (b *Broker) AwaitAdvertiseCheck() { b.checking.Wait() }
