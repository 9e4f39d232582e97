//go:build ci || long

package main

// Goal: the program prints what its readers are told. Method: it runs, and the output is compared.

func Example() {
	main()
	// Output:
	// mail 1: newsletter 1
	// mail 2: newsletter 2
	// mail 3: newsletter 3
	// mail 4: password reset
	// mail 5: newsletter 4
	// mail 1001: newsletter 1000
}
