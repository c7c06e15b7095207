"""The order model."""

from django.db import models


class Order(models.Model):
    """An order. The client chooses the primary key, which makes retries idempotent."""

    name = models.CharField(max_length=40, primary_key=True)
    written = models.DateTimeField(auto_now_add=True)
