package demo

import "strings"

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
