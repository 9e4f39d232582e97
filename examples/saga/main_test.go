//go:build ci || long

package main

// Goal: the program prints what its readers are told. Method: it runs in virtual time, and the output is compared.

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		run(t.Context(), &out)
		require.Equal(t, `the approval of order-1 comes before its charge has ended, and is kept
charge 1999 cents for order-1: payment-1
ship order-1: parcel-2
order-1: approved, shipped as parcel-2

charge 85000 cents for order-2: payment-3
refund payment-3: the service is unavailable
refund payment-3: refund-4
order-2: rejected, refunded as refund-4

charge 450 cents for order-3: payment-5
refund payment-5: refund-6
order-3: not reviewed in time, refunded as refund-6

`, out.String())
	})
}
