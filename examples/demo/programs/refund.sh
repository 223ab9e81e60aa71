# Pays nothing. Replace it with a call to your shop.
echo "refunded: $(cat)"
