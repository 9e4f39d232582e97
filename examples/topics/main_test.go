//go:build ci || long

package main

// Goal: the program prints what its readers are told. Method: it runs, and the output is compared.

func Example() {
	main()
	// Output:
	// billing
	//     order.eu.paid
	//     order.us.paid
	//     closed on Monday
	// europe
	//     order.eu.paid
	//     order.eu.sent.late
	//     closed on Monday
	// audit
	//     order.eu.paid
	//     order.us.paid
	//     order.eu.sent.late
	//     closed on Monday
}
