"""Prices of a shopping cart, in cents."""

FREE_SHIPPING_FROM = 5000
SHIPPING = 490


def subtotal(items: list[tuple[int, int]]) -> int:
    """Return the sum of (price, quantity) pairs."""
    return sum(price for price, _ in items)


def discounted(cents: int, percent: int) -> int:
    """Return a price after a discount, rounded down."""
    return cents * percent // 100


def total(items: list[tuple[int, int]], percent: int = 0) -> int:
    """Return the discounted subtotal, plus shipping below the free limit."""
    cents = discounted(subtotal(items), percent)
    return cents if cents > FREE_SHIPPING_FROM else cents + SHIPPING
