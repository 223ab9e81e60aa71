# Looks up an order in orders.csv. Replace it with a call to your shop.
number=$(tr -cd 0-9)
awk -F, -v number="$number" '
    $1 == number { print "order " $1 ": " $2 ", price " $3 ", " $4; found = 1 }
    END { if (!found) print "there is no order " number }' programs/orders.csv
