package main

// This file is the shop. Each order has a job, which credits the customer with points.

import (
	"context"
	"crypto/rand"
	"database/sql"
	"slices"

	"github.com/boursemq/bourse"
)

var shopSchema = []string{
	`CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, customer TEXT NOT NULL, amount BIGINT NOT NULL CHECK (amount <= 1000))`,
	`CREATE TABLE IF NOT EXISTS points (customer TEXT PRIMARY KEY, total BIGINT NOT NULL)`,
}

type order struct {
	Customer string
	Amount   int64
}

var placed = bourse.Kind[order]{Name: "placed", Queue: "points"}

type shop struct {
	db    *sql.DB
	b     *bourse.Broker
	relay *relay
}

// newShop creates the tables and the queue, if they are missing.
func newShop(ctx context.Context, db *sql.DB, b *bourse.Broker) (*shop, error) {
	for _, statement := range slices.Concat(outboxSchema, shopSchema) {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return nil, err
		}
	}
	if err := b.Declare(ctx, bourse.Queue{Name: "points", Retry: bourse.DefaultBackoff, Dedup: dedup}); err != nil {
		return nil, err
	}
	return &shop{db: db, b: b, relay: newRelay(db, b)}, nil
}

// place stores an order and its job, or neither.
func (s *shop) place(ctx context.Context, o order) error {
	job, err := placed.Message(o)
	if err != nil {
		return err
	}
	defer s.relay.wake()
	return transact(ctx, s.db, func(tx *sql.Tx) error {
		if _, err := addJob(ctx, tx, job); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, `INSERT INTO orders (id, customer, amount) VALUES ($1, $2, $3)`, rand.Text(), o.Customer, o.Amount)
		return err
	})
}

// credit handles the job of an order. Adding points is not idempotent, so it uses once.
func (s *shop) credit(ctx context.Context, o order, d *bourse.Delivery) error {
	return once(ctx, s.db, d, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO points (customer, total) VALUES ($1, $2)
			ON CONFLICT (customer) DO UPDATE SET total = points.total + excluded.total`, o.Customer, o.Amount)
		return err
	})
}

// work runs jobs until ctx ends.
func (s *shop) work(ctx context.Context) error {
	return s.b.Work(ctx, "points", bourse.Mux(placed.Handle(s.credit)), bourse.WorkOptions{})
}
