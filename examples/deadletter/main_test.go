//go:build ci || long

package main

// Goal: the program prints what its readers are told. Method: it runs, and the output is compared.

func Example() {
	main()
	// Output:
	// to Ada, delivery 1: no connection
	// to Ada, delivery 2: no connection
	// to Ada, delivery 3: no connection
	// to Ada died in mail of delivery_limit after 3 failures: no connection
	// to Ada, delivery 1: sent
	// brought back: 1
}
