//go:build ci || long

package main

// Goal: the program prints what its readers are told. Method: it runs, and the output is compared.

func Example() {
	main()
	// Output:
	// orders.csv: 5 parts
	// rows-2000 is dead: row 2500: no column for the discount
	// migrating the database, and replaying
	// orders.csv: imported 4200 rows in 5 parts
	// the flow is done: 7 of 7 steps
}
