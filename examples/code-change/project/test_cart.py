import unittest

from cart import discounted, subtotal, total


class CartTest(unittest.TestCase):
    def test_subtotal_counts_quantities(self):
        self.assertEqual(subtotal([(250, 2), (100, 1)]), 600)

    def test_discount_is_taken_off(self):
        self.assertEqual(discounted(1000, 15), 850)

    def test_shipping_is_free_from_the_limit(self):
        self.assertEqual(total([(4999, 1)]), 5489)
        self.assertEqual(total([(2500, 2)]), 5000)
